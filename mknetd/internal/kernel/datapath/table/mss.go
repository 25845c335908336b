package table

import (
	"github.com/google/nftables/expr"

	"mknet/mknetd/internal/kernel/nft"
)

// clampMSS lowers the segment size that a child announces to what fits its link and the egress.
// Many guests keep MTU 1500, and a server that gets no ICMP would send them segments that never
// arrive. The kernel never raises the size. Unlike iptables' target TCPMSS, these expressions
// are a part of every nf_tables.
func clampMSS() rule {
	const maxSegment = 2 // the option's kind
	clamp := rule{
		&expr.Rt{Key: expr.RtTCPMSS, Register: nft.Register},
		&expr.Byteorder{Op: expr.ByteorderHton, SourceRegister: nft.Register, DestRegister: nft.Register, Len: 2, Size: 2},
		&expr.Exthdr{Op: expr.ExthdrOpTcpopt, Type: maxSegment, Offset: 2, Len: 2, SourceRegister: nft.Register},
	}
	return join(fromChild, tcp, tcpFlags(syn, syn), clamp)
}
