package datapath

import (
	"crypto/sha256"
	"encoding/binary"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/endpoint"
)

// isolation returns an endpoint's number and flags for bpf/isolation.h. Both follow from fields that
// every release has recorded, so an upgrade also isolates the running containers.
func isolation(ep endpoint.Endpoint) (network uint64, flags uint16) {
	if !links.OfContainerEngine(ep) {
		return 0, 0
	}
	// podman's bridges are open to each other. A list or an internal network denies the host too.
	if ep.IPAM == "podman" && ep.HostAccess == endpoint.Allow {
		flags |= uint16(bpf.ProgramEndpointFlagEP_OPEN_NETWORK)
	}
	if !ep.NoDNAT {
		flags |= uint16(bpf.ProgramEndpointFlagEP_PUBLISHES)
	}
	sum := sha256.Sum256([]byte(ep.Network))
	return binary.BigEndian.Uint64(sum[:]) | 1, flags
}
