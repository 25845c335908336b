// Package endpoint defines an endpoint for all programs of mknet: its identity, the names
// of its kernel objects, its addresses, its states and its record.
//
// An endpoint connects one CNI attachment (network, container ID, interface name) to mknet.
// Every ADD makes a new endpoint with a new [Generation], so that programs can tell the
// endpoints of one attachment apart. ARCHITECTURE.md explains more.
package endpoint
