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

// passTLS is passRest for a tunnel under a tls rule. After a HelloRetryRequest it checks the second hello too.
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

// replay lets crypto/tls read a hello. It takes no reply.
type replay struct {
	net.Conn
	records io.Reader
}

func (r replay) Read(p []byte) (int, error) { return r.records.Read(p) }
func (replay) Write([]byte) (int, error)    { return 0, io.ErrClosedPipe }

// siteOf returns the name in a hello. target is that of the CONNECT.
func siteOf(records []byte, target string) (string, flowring.Hello) {
	text, isHello := serverName(records)
	name := nameIn(text)
	switch {
	case !isHello && hasFinalDot(records, target):
		return target, 0
	case !isHello:
		return "", flowring.HelloNotTLS
	case name == "" || strings.Contains(text, ":"):
		return name, flowring.HelloNoName
	}
	return name, 0
}

// hasFinalDot reports whether a hello has this name with a final dot, which crypto/tls refuses. So that reads a copy
// with another last byte. If the name could come from elsewhere in the copy, the changed byte might be a length.
func hasFinalDot(records []byte, name string) bool {
	standIn := []byte(name + "!")
	text, _ := serverName(bytes.Replace(records, []byte(name+"."), standIn, 1))
	isOneRecord := recordBytes(records) == int64(len(records))
	return name != "" && text == string(standIn) && isOneRecord && !bytes.Contains(records, standIn)
}

func serverName(records []byte) (name string, isHello bool) {
	config := &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		name = hello.ServerName
		isHello = true
		return nil, io.EOF
	}}
	_ = tls.Server(replay{records: bytes.NewReader(records)}, config).Handshake() // it ends with the error above
	return name, isHello
}
