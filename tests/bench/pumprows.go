package main

import (
	"slices"

	"mknet/tests/bench/side"
)

// pumpRow is one kind of traffic.
type pumpRow struct {
	name   string // for -parts
	title  string
	load   side.Load
	uplink uplink

	tail    bool // it has a 99th percentile
	windows int  // its length, if that is more than one window
}

// pumpStage is a set of links that are up together, and their rows.
type pumpStage struct {
	subject string // heads the first column of its tables
	links   []link
	rows    []pumpRow
}

const (
	sealedLink        = "sealed"
	olderMessagesLink = side.Messages + "-older"
	olderChildLink    = child + "-older"
)

var namespaceStage = pumpStage{
	subject: "a namespace as the child",
	links: []link{
		{name: mknet, title: "mknet", start: realChild()},
		{name: older, title: "older mknet", start: realChild(), older: true},
		{name: "pasta", title: "pasta", start: pasta, program: "pasta"},
		{name: "gvisor", title: "gvisor-tap-vsock", start: gvisor(65520), program: "gvproxy"},
		{name: sealedLink, title: "mknet, sealed", start: realChild("--sealed")},
		{name: "wireguard", title: "wireguard-go", start: wireguard, program: "wireguard"},
		{name: side.Messages, title: "mknet, as on Multikernel Linux", start: childOnMessages},
		{name: olderMessagesLink, title: "older, as on Multikernel Linux", start: childOnMessages, older: true},
	},
	rows: []pumpRow{
		{name: "down", title: "one download", load: downloads(1)},
		{name: "up", title: "one upload", load: uploads(1)},
		{name: "down64", title: "64 downloads", load: downloads(64)},
		{name: "up64", title: "64 uploads", load: uploads(64)},
		{name: "seg1", title: "packets of one segment", load: downloads(1), uplink: uplink{segments: 1}},
		{name: "seg1-gro", title: "packets of one segment, with GRO", load: downloads(1), uplink: uplink{1, true}},
		{name: "seg4", title: "packets of four segments", load: downloads(1), uplink: uplink{segments: 4}},
		{name: "seg4-gro", title: "packets of four segments, with GRO", load: downloads(1), uplink: uplink{4, true}},
		{name: "udp-down", title: "UDP download", load: side.Load{Flows: 1, UDP: true}},
		{name: "udp-up", title: "UDP upload", load: side.Load{Flows: 1, UDP: true, Upload: true}},
		{name: "request", title: "a request on an idle link", load: side.Load{Requests: side.BackToBack}, tail: true},
		{name: "connect", title: "a connection with a request", load: side.Load{Requests: side.NewConnections}, tail: true},
		{name: "wait-down", title: "a request beside four downloads", load: sparse(downloads(4)), tail: true, windows: 2},
		{name: "wait-up", title: "a request beside four uploads", load: sparse(uploads(4)), tail: true, windows: 2},
		{name: "busy-down", title: "a once busy connection beside four downloads", load: onceBusy(downloads(4))},
		{name: "busy-up", title: "a once busy connection beside four uploads", load: onceBusy(uploads(4))},
	},
}

var childStage = pumpStage{
	subject: "a real, emulated child",
	links: []link{
		{name: child, title: "mknet", start: emulatedChild},
		{name: olderChildLink, title: "older mknet", start: emulatedChild, older: true},
	},
	rows: []pumpRow{
		{name: "child-down", title: "one download", load: downloads(1), windows: 4},
		{name: "child-up", title: "one upload", load: uploads(1), windows: 4},
		{name: "child-down8", title: "eight downloads", load: downloads(8), windows: 4},
		{name: "child-wait-down", title: "a request beside four downloads", load: sparse(downloads(4)), windows: 4},
	},
}

// pumpRatios are the links that a table compares, if both were measured.
var pumpRatios = [][2]string{
	{mknet, older},
	{mknet, "pasta"},
	{mknet, "gvisor"},
	{sealedLink, "wireguard"},
	{side.Messages, olderMessagesLink},
	{child, olderChildLink},
}

func downloads(flows int) side.Load { return side.Load{Flows: flows} }
func uploads(flows int) side.Load   { return side.Load{Flows: flows, Upload: true} }

func sparse(beside side.Load) side.Load {
	beside.Requests = side.Sparse
	return beside
}

func onceBusy(beside side.Load) side.Load {
	beside.Requests = side.OnceBusy
	return beside
}

func allPumpLinks() []link   { return slices.Concat(namespaceStage.links, childStage.links) }
func allPumpRows() []pumpRow { return slices.Concat(namespaceStage.rows, childStage.rows) }

func pumpParts() (names []string) {
	for _, row := range allPumpRows() {
		names = append(names, row.name)
	}
	return append(names, firstPacket)
}
