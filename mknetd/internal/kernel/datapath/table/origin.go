package table

import (
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

// A pod's allow list also judges the destination before DNAT. These chains get all denied packets,
// and pass that destination to a program that has asked for it. See bpf/origin.h.
const senderOriginChain, receiverOriginChain = "sender-origin", "receiver-origin"

func (p plan) senderOrigin() []rule { return p.judgeAgain(p.HostEgress, ctOriginal, deniedChain) }

func (p plan) receiverOrigin() []rule { return p.judgeAgain(p.HostIngress, ctReply, revokedChain) }

// judgeAgain passes the origin only in the direction that shows that the endpoint has begun the flow.
// Otherwise a pod that lists its own Service could send to each of its clients.
func (p plan) judgeAgain(judge Program, direction rule, denial string) []rule {
	return slices.Concat(
		[]rule{join(ask(p.Decided), goTo(denial))},
		when(p.Guard, join(direction, p.passOrigin())), // without the guard, the table needs no conntrack
		[]rule{join(ask(judge), goTo(denial))})
}

// passOrigin lends the mark to each word of the port and the address, because a program can read no register.
func (p plan) passOrigin() rule {
	const savedMark, address = unix.NFT_REG32_04, unix.NFT_REG32_08
	words := []uint32{address}
	if p.family == endpoint.IPv6 {
		words = append(words, address+1, address+2, address+3)
	}
	markFrom := func(register uint32) rule {
		return rule{&expr.Meta{Key: expr.MetaKeyMARK, Register: register, SourceRegister: true}}
	}
	r := rule{&expr.Meta{Key: expr.MetaKeyMARK, Register: savedMark}}
	for _, word := range words[1:] { // `nft list` fails at a register that only a longer value has filled
		r = append(r, &expr.Immediate{Register: word, Data: nft.Number(0)})
	}
	r = append(r, &expr.Ct{Key: expr.CtKeyDST, Register: address}, ct(expr.CtKeyPROTODST))
	for _, word := range slices.Insert(words, 0, nft.Register) {
		r = join(r, markFrom(word), ask(p.NoteOrigin))
	}
	return join(r, markFrom(savedMark))
}
