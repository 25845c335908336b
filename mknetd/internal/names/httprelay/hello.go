package httprelay

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"strings"

	"mknet/mknetd/internal/kernel/datapath/flowring"
)

// Numbers of RFC 8446.
const (
	recordHeaderBytes = 5
	changeCipherSpec  = 20
	handshake         = 22
	applicationData   = 23
	// A ServerHello has its random here.
	retryAt, retryEnd = 11, 43
)

var errOtherHello = errors.New("the tunnel does not begin with a ClientHello for its site")

func isRetry(reply []byte) bool {
	return [sha256.Size]byte(reply[retryAt:]) == sha256.Sum256([]byte("HelloRetryRequest"))
}

// passTLS is passRest for a tunnel under a tls rule. After a HelloRetryRequest it checks the second SNI too.
func (c *connection) passTLS() error {
	if err := c.passHello(); err != nil {
		return unlessEOF(err)
	}
	if _, err := c.in.Peek(1); err != nil {
		return unlessEOF(err)
	}
	<-c.untracked
	for c.last.retries {
		header, err := c.in.Peek(recordHeaderBytes)
		if err == nil && header[0] != changeCipherSpec && header[0] != applicationData { // the latter is early data
			c.last.retries = false
			err = c.passHello()
		} else if err == nil {
			_, err = io.CopyN(c.server, c.in, recordBytes(header))
		}
		if err != nil {
			return unlessEOF(err)
		}
	}
	return c.passRest(nil)
}

func recordBytes(header []byte) int64 {
	return recordHeaderBytes + int64(binary.BigEndian.Uint16(header[3:]))
}

// passHello forwards a ClientHello if the policy allows its SNI.
func (c *connection) passHello() error {
	records, isWhole, err := readHandshake(c.in)
	if err != nil {
		return err
	}
	name, fault := "", flowring.HelloNotTLS
	if isWhole {
		name, fault = siteOf(records, c.proxy.target.Load().Name)
	}
	if !c.allowsInTunnel(name, fault) {
		return errOtherHello
	}
	_, err = c.server.Write(records)
	return err
}

// readHandshake returns the records of one handshake message. isWhole is false if they have more, or something else.
func readHandshake(in *bufio.Reader) (records []byte, isWhole bool, _ error) {
	const messageHeaderBytes = 4
	var message []byte
	for len(records) < maxHeadBytes {
		if kind, err := in.Peek(1); err != nil || kind[0] != handshake {
			return records, false, err
		}
		header, err := in.Peek(recordHeaderBytes)
		if err != nil {
			return nil, false, err
		}
		record := make([]byte, recordBytes(header))
		if _, err := io.ReadFull(in, record); err != nil {
			return nil, false, err
		}
		records = append(records, record...)
		message = append(message, record[recordHeaderBytes:]...)
		if len(message) < messageHeaderBytes {
			continue
		}
		if want := messageHeaderBytes + int(binary.BigEndian.Uint32(message)&0xffffff); len(message) >= want {
			return records, len(message) == want, nil
		}
	}
	return records, false, nil
}

// replay lets crypto/tls read a ClientHello. It refuses writes.
type replay struct {
	net.Conn
	records io.Reader
}

func (r replay) Read(p []byte) (int, error) { return r.records.Read(p) }
func (replay) Write([]byte) (int, error)    { return 0, io.ErrClosedPipe }

// siteOf returns the SNI of a ClientHello. target is the name in the CONNECT.
func siteOf(records []byte, target string) (string, flowring.Hello) {
	sni, isClientHello := parseSNI(records)
	name := nameIn(sni)
	switch {
	case !isClientHello && sniHasTrailingDot(records, target):
		return target, 0
	case !isClientHello:
		return "", flowring.HelloNotTLS
	case name == "" || strings.Contains(sni, ":"):
		return name, flowring.HelloNoName
	}
	return name, 0
}

// sniHasTrailingDot reports whether the SNI of a ClientHello is this name with a trailing dot. crypto/tls rejects
// such an SNI, so it replaces the dot and parses again. The replaced byte could be a length field instead, so the
// patched name must occur nowhere else, and no record header may split another copy of it.
func sniHasTrailingDot(records []byte, name string) bool {
	patched := []byte(name + "!")
	sni, _ := parseSNI(bytes.Replace(records, []byte(name+"."), patched, 1))
	isOneRecord := recordBytes(records) == int64(len(records))
	return name != "" && sni == string(patched) && isOneRecord && !bytes.Contains(records, patched)
}

// parseSNI lets crypto/tls parse a ClientHello. The SNI is empty if the client has sent none.
func parseSNI(records []byte) (sni string, isClientHello bool) {
	config := &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		sni = hello.ServerName
		isClientHello = true
		return nil, io.EOF
	}}
	_ = tls.Server(replay{records: bytes.NewReader(records)}, config).Handshake() // it ends with the error above
	return sni, isClientHello
}
