package datapath

import (
	"time"

	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/mknetd/internal/kernel/nft"
)

// helloProven is PROVEN of bpf/tls_hooks.h.
const helloProven = 4

// halfClosedIdle is how long a proven connection may be quiet after a FIN.
const halfClosedIdle = time.Hour

// checkedTimeouts returns the lifetimes of a checked connection in the host's conntrack. The host
// picks up other connections that it has forgotten, but this one would get a reset. So two lifetimes
// are longer than the host's.
func checkedTimeouts() nft.TCPTimeouts {
	host := func(state string, otherwise int) uint32 {
		return uint32(conntrack.Setting("tcp_timeout_"+state, otherwise))
	}
	idle := uint32(tcpIdle().Seconds())
	return nft.TCPTimeouts{
		SynSent:     host("syn_sent", 120),
		SynReceived: host("syn_recv", 60),
		Established: idle,
		FinWait:     host("fin_wait", 120),
		CloseWait:   uint32(halfClosedIdle.Seconds()),
		LastAck:     host("last_ack", 30),
		TimeWait:    host("time_wait", 120),
		Close:       host("close", 10),
		Retransmits: host("max_retrans", 300),
		// A number that bpf/tls_spoil.h has moved looks like unacknowledged data.
		Unacknowledged: idle,
	}
}
