// Package watch is the connection on which an idle shim waits for news from mknetd. spec/api.md describes it.
package watch

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"

	"mknet/spec/endpoint"
)

// Protocol is the value of the header Upgrade.
const Protocol = "mknet-watch/1"

// Notice is one byte from mknetd. A shim ignores those that it does not know.
type Notice byte

const (
	Changed Notice = 'c' // read the endpoint again
	Asked   Notice = 'a' // a client has read the endpoint's counters, or traced a packet to it
)

// Follow calls got for each notice. It returns an error when ctx or the connection ends, or if mknetd refuses.
// It is a GET, because a mknetd without the route logs each other call.
func Follow(ctx context.Context, socket string, gen endpoint.Generation, got func(Notice)) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://mknetd/v1/endpoints/"+gen.String()+"/watch", nil)
	if err != nil {
		return err
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", Protocol)
	conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if err := req.Write(conn); err != nil {
		return err
	}
	in := bufio.NewReader(conn)
	resp, err := http.ReadResponse(in, req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusSwitchingProtocols {
		return fmt.Errorf("mknetd answers %s", resp.Status)
	}
	for {
		notice, err := in.ReadByte()
		if err != nil {
			return err
		}
		got(Notice(notice))
	}
}
