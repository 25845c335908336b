package shares

import (
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/spec/policy"
)

// Resource is the NAT ports towards one server. The zero value is the conntrack table.
type Resource struct {
	Protocol uint8
	Server   conntrack.Address
	Port     uint16 // 0 for ICMP, where NAT replaces the identifier
}

var table Resource

func isICMP(protocol uint8) bool {
	return protocol == unix.IPPROTO_ICMP || protocol == unix.IPPROTO_ICMPV6
}

func (r Resource) String() string {
	server := r.Server.Addr()
	switch {
	case r == table:
		return "the host's conntrack table"
	case isICMP(r.Protocol):
		return "the host's ICMP identifiers towards " + server.String()
	}
	return fmt.Sprintf("the host's %s ports towards %s", policy.Protocol(r.Protocol), netip.AddrPortFrom(server, r.Port))
}

// portsOf returns the NAT ports that the entry uses one of, or false.
func portsOf(e *conntrack.Entry) (Resource, bool) {
	r, translated := Resource{Protocol: e.Reply.Protocol, Server: e.Reply.From}, e.Reply.To != e.Original.From
	if !isICMP(r.Protocol) {
		r.Port = e.Reply.FromPort
	}
	return r, translated && (r.Protocol == unix.IPPROTO_TCP || r.Protocol == unix.IPPROTO_UDP || isICMP(r.Protocol))
}

// stage says how much a flow is still needed. Earlier stages are evicted first.
type stage uint8

const (
	leaving  stage = iota // expires now
	finished              // closed, answered once, or unanswered for long
	silent                // a UDP stream without traffic
	opening               // a new flow
	open                  // a TCP connection, or a stream with traffic
)

// Seconds without a packet, rounded up.
const (
	answeredSeconds   = 2  // ends an exchange with a reply
	unansweredSeconds = 10 // ends one without; glibc's resolver waits 5 s
)

// flow is an entry that an endpoint has begun.
type flow struct {
	*conntrack.Entry
	owner       conntrack.Address // see owners
	stage       stage
	idleSeconds int32
}

// lifetimes are the seconds that conntrack gives an entry after each packet. The kernel
// shows only the time that is left, so the idle time is the difference.
type lifetimes struct {
	udp, udpStream, icmp, icmp6, other, unacknowledged int32
	tcp                                                map[uint8]int32 // by state
}

func readLifetimes() lifetimes {
	read := func(name string, otherwise int) int32 { return int32(conntrack.Setting(name, otherwise)) }
	return lifetimes{
		udp: read("udp_timeout", 30), udpStream: read("udp_timeout_stream", 120), icmp: read("icmp_timeout", 30), icmp6: read("icmpv6_timeout", 30),
		other: read("generic_timeout", 600), unacknowledged: read("tcp_timeout_unacknowledged", 300),
		tcp: map[uint8]int32{
			nl.TCP_CONNTRACK_SYN_SENT:    read("tcp_timeout_syn_sent", 120),
			nl.TCP_CONNTRACK_SYN_RECV:    read("tcp_timeout_syn_recv", 60),
			nl.TCP_CONNTRACK_ESTABLISHED: read("tcp_timeout_established", 432000),
			nl.TCP_CONNTRACK_FIN_WAIT:    read("tcp_timeout_fin_wait", 120),
			nl.TCP_CONNTRACK_CLOSE_WAIT:  read("tcp_timeout_close_wait", 60),
			nl.TCP_CONNTRACK_LAST_ACK:    read("tcp_timeout_last_ack", 30),
			nl.TCP_CONNTRACK_TIME_WAIT:   read("tcp_timeout_time_wait", 120),
			nl.TCP_CONNTRACK_CLOSE:       read("tcp_timeout_close", 10),
		},
	}
}

func (l lifetimes) of(e *conntrack.Entry) int32 {
	switch protocol := e.Original.Protocol; {
	case protocol == unix.IPPROTO_TCP && e.SecondsLeft <= l.unacknowledged:
		return min(l.tcp[e.TCPState], l.unacknowledged) // data is on its way
	case protocol == unix.IPPROTO_TCP:
		return l.tcp[e.TCPState]
	case protocol == unix.IPPROTO_UDP && e.Assured:
		return l.udpStream
	case protocol == unix.IPPROTO_UDP:
		return l.udp
	case protocol == unix.IPPROTO_ICMP:
		return l.icmp
	case protocol == unix.IPPROTO_ICMPV6:
		return l.icmp6
	}
	return l.other
}

func (l lifetimes) classify(e *conntrack.Entry) flow {
	f := flow{Entry: e, stage: opening, idleSeconds: max(l.of(e)-e.SecondsLeft, 0)}
	datagrams := e.Original.Protocol == unix.IPPROTO_UDP || isICMP(e.Original.Protocol)
	answered := datagrams && e.Replied && f.idleSeconds >= answeredSeconds
	switch {
	case e.SecondsLeft <= conntrack.GraceSeconds:
		f.stage = leaving
	case e.Closed(), !e.Assured && (answered || f.idleSeconds >= unansweredSeconds):
		f.stage = finished
	case answered:
		f.stage = silent
	case e.Assured:
		f.stage = open
	}
	return f
}
