package bpf

// Values and bits of a packet's mark, for rules. marks.h defines and explains them.
const (
	MarkFragment        = uint32(ProgramMarkMARK_FRAGMENT)
	MarkFragment6       = uint32(ProgramMarkMARK_FRAGMENT6)
	MarkFragment6Mask   = uint32(ProgramMarkMARK_FRAGMENT6MASK)
	MarkCleared         = uint32(ProgramMarkMARK_CLEARED)
	MarkResolver        = uint32(ProgramMarkMARK_RESOLVER)
	MarkPortServed      = uint32(ProgramMarkMARK_PORT_SERVED)
	MarkReceiverChecked = uint32(ProgramMarkMARK_RECEIVER_CHECKED)
	MarkTunnel          = uint32(ProgramMarkMARK_TUNNEL)
	MarkSenderChecked   = uint32(ProgramMarkMARK_SENDER_CHECKED)
	MarkMasquerade      = uint32(ProgramMarkMARK_MASQUERADE)
	MarkMasqueradeMask  = uint32(ProgramMarkMARK_MASQUERADE_MASK)
	MarkToProxy         = uint32(ProgramMarkMARK_TO_PROXY)
	MarkToProxyMask     = uint32(ProgramMarkMARK_TO_PROXY_MASK)
)

// HeldBit is inverted at the offset HeldAt of a held IPv6 packet, see guard.h.
const HeldAt, HeldBit = uint32(ProgramHeldHELD_AT), byte(ProgramHeldHELD_BIT)
