package datapath

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"math/bits"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/policy"
)

// Row is an entry of a map: the fields of its key, then those of its value.
type Row []Field

// Field is a member of a C struct in a map.
type Field struct {
	Name  string // in the C source
	Title string // in tables and JSON
	Value any    // netip.Addr, string or uint64
	names numberNames
}

// numberNames name the values of a field, or the bits of a field "flags".
type numberNames map[uint64]string

var directionNames = numberNames{1: "EGRESS", 2: "INGRESS"}

// fieldEnums name the C enum of a field. BTF does not tell, because the fields are plain integers.
var fieldEnums = map[string]string{"ct.state": "ct_state", "ct.flags": "ct_flag", "endpoint.flags": "endpoint_flag", "point.flags": "point_flag"}

// fieldNames are found by "struct.field", then by "field". A number without a name stays a number.
var fieldNames = sync.OnceValue(func() map[string]numberNames {
	all := map[string]numberNames{
		"proto":        {1: "ICMP", 6: "TCP", 17: "UDP", 33: "DCCP", 47: "GRE", 50: "ESP", 51: "AH", 132: "SCTP", 136: "UDPLITE"},
		"way":          {0: "ALL", 1: "EGRESS", 2: "INGRESS", 5: "EGRESS_DATAGRAMS", 6: "INGRESS_DATAGRAMS", 8: "HANDSHAKES"},
		"ct_key.hook":  directionNames,
		"flow_id.hook": directionNames,
	}
	spec, err := bpf.LoadProgram()
	for field, name := range fieldEnums {
		var enum *btf.Enum
		if err != nil || spec.Types.TypeByName(name, &enum) != nil {
			continue
		}
		flags := strings.HasSuffix(field, ".flags")
		if all[field] = (numberNames{}); flags {
			all[field][0] = "NONE"
		}
		for _, v := range enum.Values {
			if !flags || bits.OnesCount64(v.Value) == 1 {
				_, all[field][v.Value], _ = strings.Cut(v.Name, "_")
			}
		}
	}
	return all
})

// titles replace C names that tell a reader little, by "map.field".
var titles = map[string]string{
	"endpoints.key": "address", "endpoints.id": "generation", "counts.key": "address",
	"attachments.key": "ifindex", "attachments.addr": "address", "attachments.name": "link",
	"attachments.addr6": "address6", "endpoints6.key": "address6", "endpoints6.value": "address",
	"policy_reasons.value": "packets",
}

// unsaid are fields without meaning for a reader.
var unsaid = []string{"pad", "zero", "spare", "reserved", "scope"}

// onlyIPv6 are fields that rows leave out if they are zero.
var onlyIPv6 = []string{"addr6", "ipv6"}

// Shown returns the value, or its name if it has one.
func (f Field) Shown() any {
	n, _ := f.Value.(uint64)
	name := func(n uint64) string { return cmp.Or(f.names[n], strconv.FormatUint(n, 10)) }
	switch {
	case f.names == nil:
		return f.Value
	case f.Name != "flags" || n == 0:
		return name(n)
	}
	var set []string
	for ; n != 0; n &= n - 1 {
		set = append(set, name(n&-n))
	}
	return strings.Join(set, ",")
}

// String returns a line such as "key=10.0.0.2 ifindex=7".
func (r Row) String() string {
	words := make([]string, len(r))
	for i, f := range r {
		words[i] = fmt.Sprintf("%s=%v", f.Name, f.Shown())
	}
	return strings.Join(words, " ")
}

// rowsOf decodes an entry by the programs' C types. An entry of "counts" gives a row for
// each outcome with packets.
func rowsOf(name string, of *ebpf.MapSpec, key, value []byte) (rows []Row) {
	head := fieldsOf("", "key", of.Key, key)
	if name == "policy_reasons" {
		head = Row{{Name: "reason", Value: (firstReason + policy.Reason(binary.NativeEndian.Uint32(key))).String()}}
	}
	if name == "counts" {
		const countBytes = 16 // struct count
		outcomes := numberNames{}
		for i := range uint64(len(value) / countBytes) {
			outcomes[i] = Outcome(i).String()
			count := value[i*countBytes:]
			if packets := binary.NativeEndian.Uint64(count); packets > 0 {
				rows = append(rows, slices.Concat(head, Row{
					{Name: "outcome", Value: i, names: outcomes},
					{Name: "packets", Value: packets},
					{Name: "bytes", Value: binary.NativeEndian.Uint64(count[8:])},
				}))
			}
		}
	} else {
		rows = []Row{append(head, fieldsOf("", "value", of.Value, value)...)}
	}
	for _, row := range rows {
		for i, f := range row {
			row[i].Title = cmp.Or(titles[name+"."+f.Name], f.Name)
		}
	}
	return rows
}

// fieldsOf decodes the member name of the struct owner.
func fieldsOf(owner, name string, t btf.Type, b []byte) (out Row) {
	if slices.Contains(unsaid, name) || slices.Contains(onlyIPv6, name) && len(bytes.Trim(b, "\x00")) == 0 {
		return nil
	}
	big := "" // the typedef, if the number is in network byte order
	for d, is := t.(*btf.Typedef); is; d, is = t.(*btf.Typedef) {
		if strings.HasPrefix(d.Name, "__be") {
			big = d.Name
		}
		t = d.Type
	}
	switch t := t.(type) {
	case *btf.Struct:
		if t.Name == "address" || t.Name == "server" {
			return Row{{Name: name, Value: netip.AddrFrom16([16]byte(b)).Unmap()}}
		}
		for _, m := range t.Members {
			size, err := btf.Sizeof(m.Type)
			if at := int(m.Offset.Bytes()); err == nil && at+size <= len(b) {
				out = append(out, fieldsOf(t.Name, m.Name, m.Type, b[at:at+size])...)
			}
		}
		return out
	case *btf.Array:
		return elementsOf(name, t, b)
	}
	f := Field{Name: name}
	switch {
	case big == "__be32":
		f.Value = netip.AddrFrom4([4]byte(b))
	case big == "__be16":
		f.Value = uint64(binary.BigEndian.Uint16(b))
	case len(b) == 8 && name == "id":
		f.Value = fmt.Sprintf("%016x", binary.NativeEndian.Uint64(b)) // the start of the generation
	default:
		var n [8]byte
		copy(n[:], b) // the programs are built for little-endian
		f.Value = binary.LittleEndian.Uint64(n[:])
		if f.names = fieldNames()[owner+"."+name]; f.names == nil {
			f.names = fieldNames()[name]
		}
	}
	return Row{f}
}

// elementsOf decodes a MAC address, a text, or the elements of an array that are not zero.
func elementsOf(name string, t *btf.Array, b []byte) (out Row) {
	size, err := btf.Sizeof(t.Type)
	switch {
	case err != nil || size == 0:
		return nil
	case size == 1 && t.Nelems == 6:
		return Row{{Name: name, Value: net.HardwareAddr(b).String()}}
	case size == 1:
		text, _, _ := strings.Cut(string(b), "\x00")
		return Row{{Name: name, Value: text}}
	}
	for i := range int(t.Nelems) {
		if part := b[i*size : (i+1)*size]; len(bytes.Trim(part, "\x00")) > 0 {
			out = append(out, fieldsOf("", name+strconv.Itoa(i), t.Type, part)...)
		}
	}
	return out
}
