package trace

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
	"mknet/internal/wakeup"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// rules reads the kernel's trace of the flow's packets in nf_tables, which includes iptables-nft.
type rules struct {
	family   family
	owner    io.Closer // of the table
	heard    *nlio.Reports
	table    string
	messages chan message
	synced   wakeup.Signal
	lost     atomic.Bool
	texts    map[[2]string]map[uint64]string // by table and chain, then by handle
	outlines map[verdict]nft.Outline
}

// verdict is a rule that matched a packet, or the policy of a base chain.
type verdict struct {
	answer                bool  // the packet is an answer
	family                uint8 // an NFPROTO number
	table, chain, verdict string
	handle                uint64 // the rule's handle; 0: the chain's policy
}

// familyNames are those of the nft program.
var familyNames = map[uint8]string{unix.NFPROTO_IPV4: "ip", unix.NFPROTO_IPV6: "ip6", unix.NFPROTO_INET: "inet"}

func openRules(f flow) (*rules, error) {
	heard, err := nlio.Subscribe(nlio.Groups{Protocol: unix.NETLINK_NETFILTER, Numbers: []uint32{unix.NFNLGRP_NFTRACE}, BufferBytes: 4 << 20})
	if err != nil {
		return nil, fmt.Errorf("subscribe to the trace of nf_tables: %w", err)
	}
	r := &rules{
		family:   f.family(),
		heard:    heard,
		messages: make(chan message, 4096),
		synced:   wakeup.NewSignal(),
		texts:    map[[2]string]map[uint64]string{},
		outlines: map[verdict]nft.Outline{},
	}
	if r.owner, r.table, err = markFlow(f); err != nil {
		heard.Close()
		return nil, fmt.Errorf("add the table %s: %w", r.table, err)
	}
	go r.read(f)
	return r, nil
}

func (r *rules) close() {
	_ = r.owner.Close()
	r.heard.Close()
}

// syncWait limits the wait for the reader of the kernel's messages.
const syncWait = 10 * time.Second

// sync waits until messages has all that the kernel has sent, and returns false if some are lost.
// The kernel's acknowledgement queues behind them on the same socket.
func (r *rules) sync(ctx context.Context) (whole bool) {
	if r.lost.Load() {
		return false // a full socket would lose the acknowledgement too
	}
	if r.heard.Echo() != nil {
		return false
	}
	select {
	case _, open := <-r.synced:
		return open && !r.lost.Load()
	case <-time.After(syncWait):
	case <-ctx.Done():
	}
	r.lost.Store(true)
	return false
}

// read queues the kernel's trace messages until the socket is closed.
func (r *rules) read(f flow) {
	defer close(r.synced)
	defer close(r.messages)
	answers := map[uint32]bool{} // by packet ID
	for {
		err := r.heard.Until(func(kind uint16, data []byte) bool {
			if kind == unix.NLMSG_ERROR {
				r.synced.Send()
			} else if m, ok := parse(kind, data); ok && r.ofFlow(&m, f, answers) && !offer(r.messages, m) {
				r.lost.Store(true)
			}
			return false
		})
		if !errors.Is(err, unix.ENOBUFS) {
			return
		}
		r.lost.Store(true)
		r.synced.Send()
	}
}

// offer sends a value if the channel has room for it.
func offer[T any](to chan<- T, value T) bool {
	select {
	case to <- value:
		return true
	default:
		return false
	}
}

// ofFlow returns true if the message is a step of a packet of the flow, and sets its direction.
// A rule of the trace's table names each such packet first.
func (r *rules) ofFlow(m *message, f flow, answers map[uint32]bool) (ours bool) {
	if m.table != r.table {
		m.answer, ours = answers[m.id]
		ofOtherTrace := strings.HasPrefix(m.table, endpoint.TraceTablePrefix) && ownTable().MatchString(m.table)
		return ours && !ofOtherTrace && (m.verdict.verdict != "" || m.from.IsValid())
	}
	chain := chains[m.chain]
	// The kernel reuses IDs, so the first chain of a packet's way decides anew.
	if _, known := answers[m.id]; m.handle != 0 && m.from.IsValid() && (!known || !chain.byConnection) {
		if len(answers) > 4096 {
			clear(answers)
		}
		answers[m.id] = m.from != f.From
	}
	m.milestone = chain.shows
	m.answer, ours = answers[m.id]
	return ours
}

// message is a NFT_MSG_TRACE.
type message struct {
	verdict
	id        uint32
	milestone progress // of a chain in the trace's table
	link      int      // index of the link on which the packet came
	mark      uint32
	// Only a packet's first message from each base chain has these. ICMP has port 0.
	from netip.Addr
	to   netip.AddrPort
	ttl  uint8 // or the hop limit
}

func parse(kind uint16, data []byte) (m message, ok bool) {
	if kind != unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_TRACE || len(data) < nl.SizeofNfgenmsg {
		return m, false
	}
	a := nlio.Behind(data, nl.SizeofNfgenmsg)
	m.family = data[0]
	m.table, m.chain, m.handle = a.Get(unix.NFTA_TRACE_TABLE).Text(), a.Get(unix.NFTA_TRACE_CHAIN).Text(), a.Get(unix.NFTA_TRACE_RULE_HANDLE).BigEndian()
	m.id, m.link, m.mark = uint32(a.Get(unix.NFTA_TRACE_ID).BigEndian()), int(a.Get(unix.NFTA_TRACE_IIF).BigEndian()), uint32(a.Get(unix.NFTA_TRACE_MARK).BigEndian())
	code := int32(a.Get(unix.NFTA_TRACE_VERDICT).Get(unix.NFTA_VERDICT_CODE).BigEndian())
	network, transport := a.Get(unix.NFTA_TRACE_NETWORK_HEADER), a.Get(unix.NFTA_TRACE_TRANSPORT_HEADER)
	m.from, m.to, m.ttl = readHeaders(network, transport)
	switch {
	case a.Get(unix.NFTA_TRACE_TYPE).BigEndian() == unix.NFT_TRACETYPE_POLICY:
		m.handle, code = 0, int32(a.Get(unix.NFTA_TRACE_POLICY).BigEndian())
	case m.handle == 0: // the end of a user's chain
		return m, true
	}
	switch code {
	case unix.NFT_CONTINUE:
		m.verdict.verdict = "continue"
	case unix.NFT_JUMP, unix.NFT_GOTO: // the rules in that chain report themselves
	case unix.NFT_RETURN:
		m.verdict.verdict = "return"
	default:
		m.verdict.verdict = map[int32]string{0: "drop", 1: "accept", 2: "stolen", 3: "queue"}[code&0xff]
	}
	return m, familyNames[m.family] != ""
}

// readHeaders reads the headers in a trace message, if it has them.
func readHeaders(network, transport []byte) (from netip.Addr, to netip.AddrPort, ttl uint8) {
	f, size := ipv4, net.IPv4len
	if len(network) > 0 && network[0]>>4 == 6 {
		f, size = ipv6, net.IPv6len
	}
	if len(network) < int(f.headerBytes) {
		return from, to, 0
	}
	var port uint16
	if network[f.protocolAt] != nft.ICMP(f.Family) && len(transport) >= 4 {
		port = binary.BigEndian.Uint16(transport[2:])
	}
	from, _ = netip.AddrFromSlice(network[nft.SourceIn(f.Family):][:size])
	destination, _ := netip.AddrFromSlice(network[nft.DestinationIn(f.Family):][:size])
	return from, netip.AddrPortFrom(destination, port), network[f.ttlAt]
}

// actions has a hop's action for each target of iptables that changes a packet's receiver or TTL.
var actions = map[string]string{
	"DNAT": "dnat", "REDIRECT": "redirect", "TPROXY": "tproxy", "NETMAP": "netmap", "TTL": "ttl", "HL": "ttl",
}

// outline returns what the kernel says about a rule. It is empty for a policy, and for a rule that is gone.
func (r *rules) outline(v verdict) nft.Outline {
	if _, known := r.outlines[v]; !known && v.handle != 0 {
		r.outlines[v], _ = nft.OutlineByHandle(v.family, v.table, v.chain, v.handle)
	}
	return r.outlines[v]
}

// name sets a hop's kind, program and rule. The rule is the text of iptables, or else the handle.
func (r *rules) name(ctx context.Context, h *hop) {
	var text string
	if h.Handle != 0 && inIPTables(*h) {
		key := [2]string{h.Table, h.Chain}
		if texts, listed := r.texts[key]; !listed || (texts != nil && texts[h.Handle] == "") {
			r.texts[key] = listChain(ctx, r.family, h.Table, h.Chain)
		}
		text = r.texts[key][h.Handle]
	}
	h.Rule = "policy"
	if h.Handle != 0 {
		h.Rule = cmp.Or(text, fmt.Sprintf("handle %d", h.Handle))
	}
	h.Kind, h.Program = api.HopNFTables, "nft"
	if inIPTables(*h) && (h.Handle == 0 || text != "") {
		h.Kind, h.Program = api.HopIPTables, r.family.iptables
	}
}
