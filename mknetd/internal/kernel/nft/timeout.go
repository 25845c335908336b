package nft

import (
	"fmt"
	"hash/crc32"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

const timeoutName = "udp-timeout"

// SetUDPTimeout gives a new conntrack entry the lifetime Table.UDPSeconds.
var SetUDPTimeout Expression = &expr.Objref{Type: int(nftables.ObjTypeCtTimeout), Name: timeoutName}

func udpTimeout(table *nftables.Table, seconds uint32) nftables.Obj {
	return &nftables.NamedObj{Table: table, Name: timeoutName, Type: nftables.ObjTypeCtTimeout, Obj: &expr.CtTimeout{
		L3Proto: uint16(table.Family), L4Proto: unix.IPPROTO_UDP,
		Policy: expr.CtStatePolicyTimeout{expr.CtStateUDPUNREPLIED: seconds, expr.CtStateUDPREPLIED: seconds},
	}}
}

// TCPTimeouts are the lifetimes of a conntrack entry in seconds. Give all of them: google/nftables
// cannot leave one to the host's settings.
type TCPTimeouts struct {
	SynSent, SynReceived, Established            uint32
	FinWait, CloseWait, LastAck, TimeWait, Close uint32
	Retransmits, Unacknowledged                  uint32
}

// Set gives them to a new conntrack entry. They must be those of Table.TCP.
func (t TCPTimeouts) Set() Expression {
	return &expr.Objref{Type: int(nftables.ObjTypeCtTimeout), Name: t.name()}
}

// name depends on the values, because the kernel cannot change such an object. An older one stays
// for its connections.
func (t TCPTimeouts) name() string {
	return fmt.Sprintf("tcp-timeout-%08x", crc32.ChecksumIEEE(fmt.Append(nil, t)))
}

func (t TCPTimeouts) object(table *nftables.Table) nftables.Obj {
	return &nftables.NamedObj{Table: table, Name: t.name(), Type: nftables.ObjTypeCtTimeout, Obj: &expr.CtTimeout{
		L3Proto: uint16(table.Family), L4Proto: unix.IPPROTO_TCP,
		Policy: expr.CtStatePolicyTimeout{
			expr.CtStateTCPSYNSENT:     t.SynSent,
			expr.CtStateTCPSYNRECV:     t.SynReceived,
			expr.CtStateTCPESTABLISHED: t.Established,
			expr.CtStateTCPFINWAIT:     t.FinWait,
			expr.CtStateTCPCLOSEWAIT:   t.CloseWait,
			expr.CtStateTCPLASTACK:     t.LastAck,
			expr.CtStateTCPTIMEWAIT:    t.TimeWait,
			expr.CtStateTCPCLOSE:       t.Close,
			expr.CtStateTCPRETRANS:     t.Retransmits,
			expr.CtStateTCPUNACK:       t.Unacknowledged,
		},
	}}
}
