package conntrack

import (
	"encoding/binary"
	"fmt"
	"iter"
	"net/netip"
	"os"
	"strconv"
	"strings"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/netns"
)

const settings = "/proc/sys/net/netfilter/nf_conntrack_"

// Setting returns the sysctl net.netfilter.nf_conntrack_<name>, or otherwise if the module
// is not loaded.
func Setting(name string, otherwise int) int {
	text, _ := os.ReadFile(settings + name)
	if n, err := strconv.Atoi(strings.TrimSpace(string(text))); err == nil {
		return n
	}
	return otherwise
}

// Tuple is one direction of a flow. For ICMP, FromPort is the identifier and ToPort is
// type << 8 | code. The addresses are arrays, because a table can have millions of them.
type Tuple struct {
	From, To         [4]byte
	FromPort, ToPort uint16
	Protocol         uint8
}

// Entry is a flow in the host's conntrack.
type Entry struct {
	Original, Reply Tuple
	Zone            uint16
	Replied         bool
	Assured         bool  // the kernel keeps it even if the table is full
	TCPState        uint8 // nl.TCP_CONNTRACK_...
	SecondsLeft     int32 // until it expires, rounded down
}

// Closed returns true for a TCP connection that both sides have ended.
func (e *Entry) Closed() bool {
	return e.TCPState == nl.TCP_CONNTRACK_TIME_WAIT || e.TCPState == nl.TCP_CONNTRACK_CLOSE
}

// Entries reads the IPv4 table.
func Entries() ([]Entry, error) {
	all, err := netns.Dump(func() ([]Entry, error) {
		all := make([]Entry, 0, Setting("count", 0))
		err := each(func(_ netip.Addr, entry []byte) { all = append(all, parseEntry(entry)) })
		return all, err
	})
	if err != nil {
		return nil, fmt.Errorf("read connection tracking: %w", err)
	}
	return all, nil
}

const assured = 1 << 2 // IPS_ASSURED

// parseEntry allocates nothing, unlike the parsers of the netlink libraries: mknetd reads
// the table while a flood fills it.
func parseEntry(b []byte) (e Entry) {
	for kind, value := range attributes(b) {
		switch kind {
		case nl.CTA_TUPLE_ORIG:
			e.Original = parseTuple(value)
		case nl.CTA_TUPLE_REPLY:
			e.Reply = parseTuple(value)
		case nl.CTA_ZONE:
			e.Zone = uint16(number(value))
		case nl.CTA_STATUS:
			e.Replied, e.Assured = number(value)&seenReply != 0, number(value)&assured != 0
		case nl.CTA_TIMEOUT:
			e.SecondsLeft = int32(number(value))
		case nl.CTA_PROTOINFO:
			e.TCPState = uint8(number(attribute(attribute(value, nl.CTA_PROTOINFO_TCP), nl.CTA_PROTOINFO_TCP_STATE)))
		}
	}
	return e
}

// Attributes of a tuple, from linux/netfilter/nfnetlink_conntrack.h.
const ctaICMPID, ctaICMPType, ctaICMPCode = 4, 5, 6

func parseTuple(b []byte) (t Tuple) {
	addresses := attribute(b, nl.CTA_TUPLE_IP)
	copy(t.From[:], attribute(addresses, nl.CTA_IP_V4_SRC))
	copy(t.To[:], attribute(addresses, nl.CTA_IP_V4_DST))
	for kind, value := range attributes(attribute(b, nl.CTA_TUPLE_PROTO)) {
		switch n := uint16(number(value)); kind {
		case nl.CTA_PROTO_NUM:
			t.Protocol = uint8(n)
		case nl.CTA_PROTO_SRC_PORT, ctaICMPID:
			t.FromPort = n
		case nl.CTA_PROTO_DST_PORT, ctaICMPCode:
			t.ToPort |= n
		case ctaICMPType:
			t.ToPort |= n << 8
		}
	}
	return t
}

func attributes(b []byte) iter.Seq2[uint16, []byte] {
	return func(yield func(uint16, []byte) bool) {
		for rest := b; len(rest) >= unix.SizeofNlAttr; {
			size, kind := int(binary.NativeEndian.Uint16(rest)), binary.NativeEndian.Uint16(rest[2:])
			if size < unix.SizeofNlAttr || size > len(rest) || !yield(kind&nl.NLA_TYPE_MASK, rest[unix.SizeofNlAttr:size]) {
				return
			}
			rest = rest[min((size+3)&^3, len(rest)):]
		}
	}
}

// attribute returns the value of one attribute, or nil.
func attribute(b []byte, want uint16) []byte {
	for kind, value := range attributes(b) {
		if kind == want {
			return value
		}
	}
	return nil
}

// number reads a big-endian number of up to 4 bytes.
func number(b []byte) (n uint32) {
	for _, digit := range b {
		n = n<<8 | uint32(digit)
	}
	return n
}
