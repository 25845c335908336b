package loopback

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
)

func TestMain(m *testing.M) { netlab.Main(m) }

func TestParsePublished(t *testing.T) {
	for text, want := range map[string]string{
		"3000":         "[{3000 3000 true invalid IP invalid IP}]",
		" 8080:80/TCP": "[{8080 80 true invalid IP invalid IP}]",
		"localhost:1":  "[{1 1 true invalid IP invalid IP}]",
		"0.0.0.0:1:2":  "[{1 2 true 0.0.0.0 invalid IP}]", "[::1]:1-2:65534-65535": "[{1 65534 true ::1 invalid IP} {2 65535 true ::1 invalid IP}]",
		"": "write PORT", "0": "write PORT", "65536": "write PORT",
		"2-1": "write PORT", "1:2:3": "write PORT", ":80": "write PORT",
		"1-2:3": "same length", "1-999": "at most", "1/udp": "only TCP",
		"example.org:1:2": "not an IP address", "[": "not an IP address",
	} {
		if got := fmt.Sprint(ParsePublished(text)); !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

// published starts a server in a namespace, and returns a function that connects to it from the host.
func published(t *testing.T, serve func(*net.TCPConn)) (*Relay, func() *net.TCPConn) {
	lab := netlab.New(t)
	lab.Run(t, "ip", "link", "set", "lo", "up")
	inside := NamespaceFunc(lab.Enter)
	servers, err := listen(end{namespace: inside, address: localhost[1], port: 80})
	netlab.Must(t, err)
	relay, err := Start(Here, inside, []Port{{Host: 8080, Inside: 80, Published: true}})
	netlab.Must(t, err)
	t.Cleanup(func() { relay.Close(); servers[0].Close() })
	go func() {
		for c, err := servers[0].AcceptTCP(); err == nil; c, err = servers[0].AcceptTCP() {
			go func() { serve(c); c.Close() }()
		}
	}()
	return relay, func() *net.TCPConn {
		c, err := net.Dial("tcp", "127.0.0.1:8080")
		netlab.Must(t, err)
		t.Cleanup(func() { c.Close() })
		netlab.Must(t, c.SetDeadline(time.Now().Add(time.Minute)))
		return c.(*net.TCPConn)
	}
}

func TestManyRepliesAfterTheEndOfInput(t *testing.T) {
	relay, dial := published(t, func(c *net.TCPConn) { all, _ := io.ReadAll(c); _, _ = c.Write(all) })
	const clients = 200
	var all sync.WaitGroup
	for i := range clients {
		c := dial()
		sent := bytes.Repeat([]byte(rand.Text()), 50*i)
		all.Go(func() {
			_, err := c.Write(sent)
			err = errors.Join(err, c.CloseWrite())
			if got, failed := io.ReadAll(c); err != nil || failed != nil || !bytes.Equal(got, sent) {
				t.Errorf("%d of %d bytes: %v, %v", len(got), len(sent), err, failed)
			}
		})
	}
	all.Wait()
	if got := relay.Close(); got[0].Connections != clients {
		t.Errorf("counts: %+v", got)
	}
}

func TestAResetStaysAReset(t *testing.T) {
	_, dial := published(t, func(c *net.TCPConn) { _, _ = c.Read(make([]byte, 1)); reset(c) })
	c := dial()
	fmt.Fprint(c, "x")
	if _, err := io.ReadAll(c); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("the client has read %v", err)
	}
}

func TestCloseDeliversAndEnds(t *testing.T) {
	got := make(chan string, 2)
	relay, dial := published(t, func(c *net.TCPConn) { all, _ := io.ReadAll(c); got <- string(all) })
	dial() // stays open
	c := dial()
	fmt.Fprint(c, "last words")
	c.Close()
	if counts := relay.Close(); counts[0].Connections != 2 || <-got+<-got != "last words" {
		t.Errorf("something is lost: %+v", counts)
	}
}

func TestReplyThatCloseCutsEndsWithAReset(t *testing.T) {
	relay, dial := published(t, func(c *net.TCPConn) { _, _ = c.Write(make([]byte, 64<<20)) })
	c := dial()
	_, err := c.Read(make([]byte, 1))
	netlab.Must(t, err)
	relay.Close()
	if n, err := io.Copy(io.Discard, c); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("the client has read %d bytes and %v", n, err)
	}
}

func TestUnusedAutomaticPortsAreForgotten(t *testing.T) {
	relay, _ := published(t, func(*net.TCPConn) {})
	publish := func(first, count uint16) {
		var ports []uint16
		for i := range count {
			ports = append(ports, first+i)
		}
		list := func() ([]uint16, error) { return ports, nil }
		netlab.Must(t, relay.PublishServers(list, func(port uint16, why error) { t.Error(port, why) }))
	}
	publish(9000, 1)
	if c, err := net.Dial("tcp", "127.0.0.1:9000"); err == nil { // the reset can come before the dial's end
		_, _ = io.ReadAll(c)
		c.Close()
	}
	for round := range uint16(12) {
		publish(10000+round*maxAutomatic, maxAutomatic)
	}
	counts := relay.Close()
	if len(counts) > 2*maxRoutes || counts[0].Host != 8080 || counts[1].Failures != 1 {
		t.Errorf("%d ports are kept, and the first ones are %+v", len(counts), counts[:2])
	}
}
