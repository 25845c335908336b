package datapath

import (
	"crypto/sha256"
	"encoding/binary"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/traits"
	"mknet/spec/endpoint"
)

// isolation returns an endpoint's number and flags for bpf/isolation.h.
func isolation(ep endpoint.Endpoint) (network uint64, flags uint16) {
	if !traits.Of(ep).OwnsSubnet {
		return 0, 0
	}
	if traits.Of(ep).OpenToNetworks && ep.HostAccess == endpoint.Allow {
		flags |= uint16(bpf.ProgramEndpointFlagEP_OPEN_NETWORK)
	}
	if !ep.NoDNAT {
		flags |= uint16(bpf.ProgramEndpointFlagEP_PUBLISHES)
	}
	sum := sha256.Sum256([]byte(ep.Network))
	return binary.BigEndian.Uint64(sum[:]) | 1, flags
}
