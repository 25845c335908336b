package nlio

import (
	"encoding/binary"
	"iter"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Attrs is a list of netlink attributes, or the value of one. A missing or damaged attribute
// reads as nil, 0 or "". Unlike the libraries' readers it allocates nothing: mknetd reads the
// conntrack table while a flood fills it.
type Attrs []byte

// Behind returns the attributes that follow a message's fixed header.
func Behind(message []byte, headerBytes int) Attrs { return message[min(headerBytes, len(message)):] }

// All yields the type and the value of each attribute.
func (a Attrs) All() iter.Seq2[uint16, Attrs] {
	return func(yield func(uint16, Attrs) bool) {
		for rest := a; len(rest) >= unix.SizeofNlAttr; {
			size, kind := int(binary.NativeEndian.Uint16(rest)), binary.NativeEndian.Uint16(rest[2:])
			if size < unix.SizeofNlAttr || size > len(rest) || !yield(kind&nl.NLA_TYPE_MASK, rest[unix.SizeofNlAttr:size]) {
				return
			}
			rest = rest[min((size+3)&^3, len(rest)):]
		}
	}
}

// Get returns the value of the first attribute of a type.
func (a Attrs) Get(want uint16) Attrs {
	for kind, value := range a.All() {
		if kind == want {
			return value
		}
	}
	return nil
}

// Text reads a string.
func (a Attrs) Text() string { return unix.ByteSliceToString(a) }

// Uint32 reads a number in the machine's byte order, as rtnetlink has them.
func (a Attrs) Uint32() uint32 {
	if len(a) != 4 {
		return 0
	}
	return binary.NativeEndian.Uint32(a)
}

// BigEndian reads a number of any size in network order, as netfilter has them.
func (a Attrs) BigEndian() (n uint64) {
	for _, digit := range a {
		n = n<<8 | uint64(digit)
	}
	return n
}
