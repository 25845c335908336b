package usage

import (
	"bytes"
	"fmt"
	"io"
	"testing"
	"time"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
)

// The relay for port 80 splits a connection. Its bytes count once, and the limit holds in both directions.
func TestRelayIsCountedAndLimited(t *testing.T) { relayIsCountedAndLimited(t, sites.New(t), "ok.test") }

// The web server stands in for the proxy, because it takes a whole URL too.
func TestProxyIsCountedAndLimited(t *testing.T) {
	relayIsCountedAndLimited(t, sites.New(t, "proxy: far.proxy.test:80"), "far.proxy.test")
}

func relayIsCountedAndLimited(t *testing.T, c *sites.CDN, server string) {
	const rate, size = 8e6, 400_000 // 0.4 s
	sites.ServeWeb(t, c.Internet)
	w := c.BootWorkload(t, "veth", "box", withLimit(endpoint.Bandwidth{IngressRate: rate, EgressRate: rate}))
	c.Confine(t, "box", "ok.test:80")
	sites.Resolve(t, w, server)
	atPeer := startCuttingCapture(t, c.Internet)
	atTenant := startCuttingCapture(t, w.Namespace)
	start := usageOf(t, c.Node, w)
	ask := func(f netlab.Family, host, path string, body []byte) (reply []byte, took time.Duration) {
		began := time.Now()
		conn := sites.Dial(t, w, sites.Address(f, server), 80)
		if server != "ok.test" {
			path = "http://" + host + path
		}
		const request = "POST %s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s"
		_, err := fmt.Fprintf(conn, request, path, host, len(body), body)
		netlab.Must(t, err)
		reply, err = io.ReadAll(conn)
		netlab.Must(t, err)
		return reply, time.Since(began)
	}
	for _, f := range netlab.Families {
		for path, body := range map[string][]byte{"/": make([]byte, size), fmt.Sprint("/bytes/", size): nil} {
			reply, took := ask(f, "ok.test", path, body)
			if !bytes.HasPrefix(reply, []byte("HTTP/1.1 200")) || took < 300*time.Millisecond {
				t.Errorf("%s in %s: the reply %.20q has taken %s", path, f, reply, took)
			}
		}
	}
	reply, _ := ask(netlab.IPv4, "other.test", "/", nil)
	netlab.Contains(t, string(reply), "mknet: ") // so the relay is in the way
	netlab.Eventually(t, node.Patience/4, func() error {
		now := usageOf(t, c.Node, w)
		if err := within1Percent("sent bytes", now.SentBytes-start.SentBytes, atPeer.read(t).bytes); err != nil {
			return err
		}
		return within1Percent("received bytes", now.ReceivedBytes-start.ReceivedBytes, atTenant.read(t).bytes)
	})
}
