package nft

import (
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
