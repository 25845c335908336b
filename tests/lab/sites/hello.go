// Package sites plays a CDN that serves many TLS sites at one address, and makes hellos for it.
package sites

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"io"
	"net"
	"slices"
)

// pipe is a connection that reads from one place and writes to another.
type pipe struct {
	net.Conn // nil
	io.Reader
	io.Writer
}

func (p pipe) Read(b []byte) (int, error)  { return p.Reader.Read(b) }
func (p pipe) Write(b []byte) (int, error) { return p.Writer.Write(b) }

// Hello returns the record with Go's ClientHello. Without curves it has a post-quantum key.
func Hello(name string, curves ...tls.CurveID) []byte {
	var sent bytes.Buffer
	_ = tls.Client(pipe{Reader: new(bytes.Buffer), Writer: &sent}, &tls.Config{ServerName: name, InsecureSkipVerify: true, CurvePreferences: curves}).Handshake() // ends with EOF
	return sent.Bytes()
}

// NameIn returns the server name that Go reads from a client's stream. ok is false if it finds no hello.
func NameIn(stream []byte) (name string, ok bool) {
	_ = tls.Server(pipe{Reader: bytes.NewReader(stream), Writer: io.Discard}, &tls.Config{GetConfigForClient: func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		name, ok = h.ServerName, true
		return nil, io.EOF
	}}).Handshake()
	return name, ok
}

// InRecords cuts a hello's record into records of this size.
func InRecords(hello []byte, size int) (stream []byte) {
	for part := range slices.Chunk(hello[5:], size) {
		stream = append(binary.BigEndian.AppendUint16(append(stream, hello[:3]...), uint16(len(part))), part...)
	}
	return stream
}

// WithExtension puts an extension before all others of a hello.
func WithExtension(hello []byte, kind uint16, data []byte) []byte {
	be, at := binary.BigEndian, 5+4+34 // behind the random
	at += 1 + int(hello[at])
	at += 2 + int(be.Uint16(hello[at:]))
	at += 1 + int(hello[at])
	out := slices.Concat(hello[:at+2], be.AppendUint16(be.AppendUint16(nil, kind), uint16(len(data))), data, hello[at+2:])
	for _, length := range []int{3, 7, at} { // of the record, the hello and the extensions
		be.PutUint16(out[length:], be.Uint16(out[length:])+uint16(4+len(data)))
	}
	return out
}

// Padded returns a hello whose name comes behind so many bytes of padding.
func Padded(hello []byte, bytes int) []byte { return WithExtension(hello, 21, make([]byte, bytes)) }

// The first records of a server, as far as a reader of names looks at them.
var (
	ServerHello  = append([]byte{22, 3, 3, 0, 38, 2, 0, 0, 34, 3, 3}, make([]byte, 32)...)
	RetryRequest = slices.Concat(ServerHello[:11], []byte{0xcf, 0x21, 0xad, 0x74, 0xe5, 0x9a, 0x61, 0x11}, make([]byte, 24))
	Warning      = []byte{21, 3, 3, 0, 2, 1, 112} // unrecognized_name
)

// EarlyData is a client's ChangeCipherSpec, and a record of application data.
var EarlyData = append([]byte{20, 3, 3, 0, 1, 1, 23, 3, 3, 0, 100}, make([]byte, 100)...)
