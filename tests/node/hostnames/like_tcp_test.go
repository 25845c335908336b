package hostnames

import (
	"math/rand/v2"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/sites"
	"mknet/tests/lab/suite"
)

// differences are all that the relay may change. The manual has the same rows. Each function turns the notes from /tcp
// into those that the relay must give.
var differences = []struct {
	name  string
	apply func(x *exchange, want *seen, got seen)
}{
	{"line ends and folded lines", func(_ *exchange, want *seen, _ seen) {
		want.ServerHead = replace(replace(want.ServerHead, `\r?\n `, " "), `\r?\n`, "\r\n")
	}},
	{"`Host`, `Content-Length`, `Transfer-Encoding`", func(_ *exchange, want *seen, _ seen) {
		want.ServerHead = replace(want.ServerHead, `(?im)^(host|content-length):\s*0?(\w)`, "$1: $2")
		want.ServerHead = replace(want.ServerHead, `(?im)^(transfer-encoding):\s*chunked`, "$1: chunked")
	}},
	{"a chunked request", func(*exchange, *seen, seen) {}}, // the server notes the content, and not the chunks
	{"an absolute target", func(x *exchange, want *seen, _ seen) {
		if strings.Contains(x.head, "://ok.test") {
			want.ServerHead = replace(want.ServerHead, `(?im)^(host): \S+`, "$1: ok.test")
			want.ServerHead = strings.Replace(want.ServerHead, "://ok.test?", "://ok.test/?", 1)
		}
	}},
	{"an offer of another protocol than WebSocket", func(_ *exchange, want *seen, _ seen) {
		want.ServerHead = replace(want.ServerHead, `(?im)^upgrade: (h2c|TLS/1.2)\r\n`, "")
		want.ServerHead = strings.Replace(want.ServerHead, "h2c, websocket", "websocket", 1)
	}},
	{"a body of `GET` or `HEAD` to the company's proxy", func(x *exchange, want *seen, _ seen) {
		hasLength := x.body != "" && lengthField.MatchString(x.head)
		isCut := x.ending == clientCutsBody
		mayHideRequest := strings.Contains(x.body, "HTTP/") || isCut || strings.Contains(strings.ToLower(x.head), "expect:")
		if !x.toProxy || x.method != "GET" && x.method != "HEAD" || !hasLength || !mayHideRequest {
			return
		}
		head := replace(want.ServerHead, `(?im)^content-length:.*\n`, "")
		want.ServerHead = strings.TrimSuffix(head, "\r\n") + "Transfer-Encoding: chunked\r\n\r\n"
		if isCut {
			want.ServerBody = strings.Replace(want.ServerBody, "<nil>", "unexpected EOF", 1)
		} else {
			want.ServerBody = strings.Replace(want.ServerBody, "<nil>;", "<nil>;\r\n", 1)
		}
	}},
	{"a body with another method than `POST`, `PUT` or `PATCH`", func(x *exchange, want *seen, got seen) {
		if x.body != "" && !slices.Contains([]string{"POST", "PUT", "PATCH"}, x.method) {
			want.ServerHead = withClose(want.ServerHead)
			announceEnd(x, want, got)
		}
	}},
	{"a final response in place of `100 Continue`", func(x *exchange, want *seen, got seen) {
		// If the server is slow, the relay has sent the body already, and may go on.
		if x.isEarly && strings.Contains(strings.ToLower(x.head), "expect:") && closeField.MatchString(got.ClientHead) {
			want.ServerBody = got.ServerBody
			announceEnd(x, want, got)
		}
	}},
}

func replace(text, pattern, with string) string {
	return regexp.MustCompile(pattern).ReplaceAllString(text, with)
}

// withClose changes the last head of a text.
func withClose(heads string) string {
	if changed := replace(heads, `(?im)^(connection):.*\r`, "$1: close\r"); closeField.MatchString(changed) {
		return changed
	}
	return strings.TrimSuffix(heads, "\r\n") + "Connection: close\r\n\r\n"
}

// announceEnd is for a response after which the relay ends the connection.
func announceEnd(x *exchange, want *seen, got seen) {
	hasOwnEnd := x.method == "HEAD" ||
		regexp.MustCompile(`(?i)content-length|chunked|1.1 [23]04`).MatchString(want.ClientHead)
	if !hasOwnEnd || x.ending == clientResets {
		return
	}
	want.ClientHead = withClose(want.ClientHead)
	if x.ending == serverResets { // the relay's FIN may be first
		want.ClientEnd = got.ClientEnd
	}
}

// If the list allows a request, then client and server see what they would see under /tcp.
func TestRelayIsLikeTCP(t *testing.T) {
	l := &lab{CDN: sites.New(t, proxyKey)}
	relayed := l.boot(t, "veth", "relayed", "ok.test:80")
	t.Run("to a site", func(t *testing.T) {
		l.compare(t, l.boot(t, "veth", "direct", "ok.test:80/tcp"), relayed, "ok.test", 80)
	})
	t.Run("to the proxy", func(t *testing.T) {
		l.compare(t, &box{Workload: l.BootWorkload(t, "veth", "open", nil)}, relayed, proxyName, proxyPort)
	})
}

// compare plays the same conversations with a server from two workloads.
func (l *lab) compare(t *testing.T, direct, relayed *box, server string, port int) {
	listener := sites.Listen(t, l.Internet, port).(*net.TCPListener)
	for seed := range uint64(suite.Stories(t, 2)) {
		d := dice{rand.New(rand.NewPCG(seed, uint64(port))), port == proxyPort}
		var conversations [][]*exchange
		for count := 0; count < 400; count += len(conversations[len(conversations)-1]) {
			conversations = append(conversations, d.conversation(count))
		}
		address := netlab.At(sites.Address([]netlab.Family{netlab.IPv4, netlab.IPv6}[seed%2], server), port)
		wants := play(conversations, listener, func() (net.Conn, error) { return direct.TryDial(t, "tcp", address) })
		gots := play(conversations, listener, func() (net.Conn, error) { return relayed.TryDial(t, "tcp", address) })
		failures := 0
		for i, x := range slices.Concat(conversations...) {
			want, got := wants[i], gots[i]
			if want.ServerHead != x.head {
				t.Fatalf("seed %d: under /tcp the server has read %.700q of %v", seed, want.ServerHead, x)
			}
			for _, difference := range differences {
				difference.apply(x, &want, got)
			}
			if got != want && failures < 5 {
				failures++
				t.Errorf("seed %d: %v\n got %.700q\nwant %.700q", seed, x, got, want)
			}
		}
	}
}

func TestManualHasTheDifferences(t *testing.T) {
	suite.Quick(t)
	page, err := os.ReadFile("../../../docs/reference/lists.md")
	netlab.Must(t, err)
	_, table, _ := strings.Cut(string(page), "| case | change |\n|---|---|\n")
	table, _, _ = strings.Cut(table, "\n\n")
	var want string
	for _, difference := range differences {
		want += difference.name + "\n"
	}
	if got := replace(table, `(?m)^\| (.*?) \|.*`, "$1") + "\n"; got != want {
		t.Errorf("the manual has the rows\n%swant\n%s", got, want)
	}
}
