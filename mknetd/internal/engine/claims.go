package engine

import (
	"context"

	"mknet/mknetd/internal/ipam"
	"mknet/spec/endpoint"
)

// Claims knows the free addresses that other nodes of a cluster still take for an earlier pod.
type Claims interface {
	// Preference orders the free addresses for a new endpoint of the pod.
	Preference(context.Context, endpoint.Pod) (ipam.Preference, error)
	// Acquire waits until the new endpoint may use its addresses.
	Acquire(context.Context, endpoint.Endpoint) error
	// Release takes a deleted endpoint, before its addresses are free.
	Release(endpoint.Endpoint)
}

// noClaims is for a host outside a cluster.
type noClaims struct{}

func (noClaims) Preference(context.Context, endpoint.Pod) (ipam.Preference, error) {
	return ipam.Preference{}, nil
}

func (noClaims) Acquire(context.Context, endpoint.Endpoint) error { return nil }

func (noClaims) Release(endpoint.Endpoint) {}
