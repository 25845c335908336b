package nft

import (
	"encoding/binary"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// outKindKey is NFT_META_OIFKIND, which x/sys does not have.
const outKindKey = 27

// FromDevice matches packets that came in by the link with this name.
func FromDevice(name string) []Expression { return metaText(unix.NFT_META_IIFNAME, name) }

// ToKind matches packets that leave by a link of a kind, such as "vxlan".
func ToKind(kind string) []Expression { return metaText(outKindKey, kind) }

// MarkHas matches if the bits of mask in the packet's mark have this value.
func MarkHas(mask, value uint32) []Expression {
	return []Expression{readMeta(unix.NFT_META_MARK), andXor(mask, 0), Equal(binary.NativeEndian.AppendUint32(nil, value))}
}

// AddMark sets bits of the packet's mark, and ClearMark clears them. The other bits stay.
func AddMark(bits uint32) []Expression   { return changeMark(bits, bits) }
func ClearMark(bits uint32) []Expression { return changeMark(bits, 0) }

func changeMark(mask, value uint32) []Expression {
	return []Expression{readMeta(unix.NFT_META_MARK), andXor(^mask, value), {Name: "meta", Data: func(e *netlink.AttributeEncoder) {
		e.Uint32(unix.NFTA_META_KEY, unix.NFT_META_MARK)
		e.Uint32(unix.NFTA_META_SREG, unix.NFT_REG_1)
	}}}
}

func metaText(key uint32, text string) []Expression {
	padded := make([]byte, unix.IFNAMSIZ)
	copy(padded, text)
	return []Expression{readMeta(key), Equal(padded)}
}

func readMeta(key uint32) Expression {
	return Expression{Name: "meta", Data: func(e *netlink.AttributeEncoder) {
		e.Uint32(unix.NFTA_META_DREG, unix.NFT_REG_1)
		e.Uint32(unix.NFTA_META_KEY, key)
	}}
}

func andXor(and, xor uint32) Expression {
	return Expression{Name: "bitwise", Data: func(e *netlink.AttributeEncoder) {
		e.Uint32(unix.NFTA_BITWISE_SREG, unix.NFT_REG_1)
		e.Uint32(unix.NFTA_BITWISE_DREG, unix.NFT_REG_1)
		e.Uint32(unix.NFTA_BITWISE_LEN, 4)
		Value(e, unix.NFTA_BITWISE_MASK, binary.NativeEndian.AppendUint32(nil, and))
		Value(e, unix.NFTA_BITWISE_XOR, binary.NativeEndian.AppendUint32(nil, xor))
	}}
}
