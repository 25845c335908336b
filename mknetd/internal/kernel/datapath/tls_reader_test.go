package datapath

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"slices"
	"strings"
	"testing"

	"github.com/cilium/ebpf"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/datapath/flowring"
	"mknet/tests/lab/sites"
	"mknet/tests/lab/suite"
)

// helloReader runs the reader of bpf/tls_reader.h alone.
type helloReader struct {
	Program *ebpf.Program `ebpf:"hello_sample"`
	State   *ebpf.Map     `ebpf:"tls_sample"`
}

func newHelloReader(t testing.TB) *helloReader {
	needBPF(t)
	r := new(helloReader)
	if err := bpf.LoadHelloObjects(r, nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Program.Close(); r.State.Close() })
	return r
}

// helloSegment is a part of a stream.
type helloSegment struct {
	from  int
	bytes []byte
}

// read returns the segments that pass before a denial, and the name that the caller would judge.
func (r *helloReader) read(t *testing.T, segments []helloSegment) (passed []helloSegment, name string) {
	const tooEarly, cbAt, ethernet, textBytes = 8, 12, 14, 256
	state := make([]byte, r.State.ValueSize())
	if err := r.State.Put(uint32(0), state); err != nil {
		t.Fatal(err)
	}
	for _, s := range segments {
		skb := make([]uint32, cbAt+5)
		skb[cbAt] = uint32(s.from)
		result, err := r.Program.Run(&ebpf.RunOptions{Data: append(make([]byte, ethernet), s.bytes...), Context: skb})
		if err == nil {
			err = r.State.Lookup(uint32(0), state)
		}
		if err != nil {
			t.Fatal(err)
		}
		if result == tooEarly {
			continue
		} else if flowring.Hello(result) != flowring.HelloPasses {
			break
		}
		if passed = append(passed, s); name == "" {
			name = string(state[:binary.NativeEndian.Uint32(state[textBytes:])])
		}
	}
	return passed, name
}

// assemble returns the stream up to its first gap. Of overlapping segments the last one counts.
func assemble(segments []helloSegment) (stream []byte) {
	known := map[int]byte{}
	for _, s := range segments {
		for i, b := range s.bytes {
			known[s.from+i] = b
		}
	}
	for b, ok := known[0]; ok; b, ok = known[len(stream)] {
		stream = append(stream, b)
	}
	return stream
}

// Whatever the program passes, crypto/tls reads with the same name, or refuses. Each four bytes of
// cuts are a segment of one of two streams; then the first stream follows in order.
func FuzzHelloReader(f *testing.F) {
	r := newHelloReader(f)
	good, bad := sites.Hello("good.test", tls.X25519), sites.Hello("evil.test", tls.X25519)
	for _, other := range [][]byte{bad, sites.Hello("", tls.X25519), sites.InRecords(bad, 7), sites.Padded(bad, 40), slices.Concat(good, sites.EarlyData, bad)} {
		for _, cuts := range [][]byte{nil, {1, 0, 0, 255}, {0, 0, 0, 120, 1, 0, 100, 255}, {1, 0, 100, 255, 0, 0, 0, 100}} {
			f.Add(good, other, cuts)
			f.Add(other, good, cuts)
		}
	}
	f.Fuzz(func(t *testing.T, first, second, cuts []byte) {
		var segments []helloSegment
		add := func(stream []byte, from, size int) {
			if from < len(stream) {
				segments = append(segments, helloSegment{from, stream[from:min(from+size, len(stream))]})
			}
		}
		for ; len(cuts) >= 4 && len(segments) < 32; cuts = cuts[4:] {
			add([][]byte{first, second}[cuts[0]&1], int(binary.BigEndian.Uint16(cuts[1:])), int(cuts[3])+1)
		}
		for from := 0; from < len(first); from += 1000 {
			add(first, from, 1000)
		}
		passed, name := r.read(t, segments)
		for range 2 { // servers differ in which of two overlapping segments they take
			stream := assemble(passed)
			if got, ok := sites.NameIn(stream); ok && (name == "" || strings.ToLower(got) != name) {
				t.Fatalf("the program has read %q, and crypto/tls reads %q in %x", name, got, stream)
			}
			slices.Reverse(passed)
		}
	})
}

// The fuzz test would also accept a reader that passes nothing.
func TestHelloReaderPassesEveryCut(t *testing.T) {
	suite.Quick(t)
	r := newHelloReader(t)
	longest := strings.Repeat("a.", 126) + "a"
	for _, name := range []string{"a.test", longest} {
		hello := sites.Hello(name, tls.X25519)
		for _, stream := range [][]byte{hello, sites.InRecords(hello, 9), slices.Concat(hello, sites.EarlyData, hello)} {
			for cut := 1; cut < len(stream); cut++ {
				head, tail := helloSegment{0, stream[:cut]}, helloSegment{cut, stream[cut:]}
				if passed, got := r.read(t, []helloSegment{tail, head, tail}); got != name || !bytes.Equal(assemble(passed), stream) {
					t.Fatalf("cut at %d of %x: name %q, and %d segments pass", cut, stream, got, len(passed))
				}
			}
		}
	}
}
