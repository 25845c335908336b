package resolver

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"time"
)

// ProxyCause is the code of the health cause for an error of CheckProxy.
const ProxyCause = "proxy-silent"

// proxyAnswerTime is for each address of a proxy.
const proxyAnswerTime = 5 * time.Second

// CheckProxy returns an error unless an address of this entry of the key proxy answers an HTTP request. A proxy that
// hangs still accepts connections. servers are those of LookUpProxy.
func CheckProxy(ctx context.Context, entry string, servers []netip.AddrPort) error {
	addresses, err := LookUpProxy(entry, servers)
	for _, address := range addresses {
		if err = askProxy(ctx, address); err == nil {
			return nil
		}
	}
	return fmt.Errorf("the proxy %s does not answer: %w", entry, err)
}

// askProxy accepts any status, because only clients have a password. The request names no site (RFC 9110, 9.3.7).
func askProxy(ctx context.Context, address netip.AddrPort) error {
	ctx, cancel := context.WithTimeout(ctx, proxyAnswerTime)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address.String())
	if err != nil {
		return err
	}
	defer conn.Close()
	context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })
	fmt.Fprintf(conn, "OPTIONS * HTTP/1.1\r\nHost: %s\r\nMax-Forwards: 0\r\nUser-Agent: mknetd\r\n\r\n", address)
	line, err := bufio.NewReader(conn).Peek(len("HTTP/1.1"))
	if _, _, isHTTP := http.ParseHTTPVersion(string(line)); err == nil && !isHTTP {
		return fmt.Errorf("%s sends %q, which is not HTTP", address, line)
	}
	return err
}
