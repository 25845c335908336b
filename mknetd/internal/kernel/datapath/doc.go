// Package datapath runs eBPF programs on the host links of endpoints. It loads the
// programs, pins them and their maps in bpffs, attaches them to the links and writes
// the endpoints into the maps. Package links makes the links, addresses and routes.
//
// # The programs
//
// A pod's host link runs from_container on TC ingress and to_container on TC egress.
// from_container sends packets for another pod of the node directly to it, past the
// host stack. All other packets go to the host stack, and so do packets that need a
// router: fragments, IP options, a TTL of 1, or over the MTU. A flow stays on its first
// path, so that the host sees the replies of connections that it translated. The links
// of child kernels run from_child and to_child, which never redirect. See
// bpf/datapath.c and ARCHITECTURE.md.
//
// # Restart and update
//
// The programs work on without mknetd. Each hook of a link runs a stub that jumps into the
// pinned map programs. The stub is a cls_bpf filter (FilterPriority, tc.Handle) of a clsact
// qdisc, or is attached at tcx if the link needs its ingress qdisc, see tcx.go.
// A new mknetd loads its programs, and replaces those in the map.
// Another build first fills maps of its own. So no packet passes unjudged, and none is
// lost.
package datapath
