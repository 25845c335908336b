package hostnames

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"strings"
)

// This file generates the valid exchanges of TestRelayIsLikeTCP.

// ending is how the last exchange of a conversation ends its connection.
type ending string

const (
	staysOpen        ending = ""
	clientCloses     ending = "the client closes"
	clientHalfCloses ending = "the client half-closes, and then the server answers"
	clientCutsBody   ending = "the client half-closes within its body"
	clientResets     ending = "the client resets after its upload to a slow server"
	serverCloses     ending = "the server closes"
	serverResets     ending = "the server resets after its response to a slow client"
	switches         ending = "both switch to WebSocket"
)

// slowBytes is more than a slow reader's socket holds, so the relay still has some when the writer resets.
const slowBytes = 400_000

// exchange is the script of one request and its response.
type exchange struct {
	id         int
	toProxy    bool
	method     string
	head, body string // as on the wire
	waits      bool   // the client sends its body only after 100 Continue
	invites    bool   // the server sends 100 Continue
	isEarly    bool   // the server answers before it reads the body
	response   string
	ending     ending
}

func (x *exchange) String() string {
	return fmt.Sprintf("%.700q, a body of %d bytes, waits=%t invites=%t early=%t, %.200q; %s",
		x.head, len(x.body), x.waits, x.invites, x.isEarly, x.response, x.ending)
}

type dice struct {
	*rand.Rand
	toProxy bool // each target is absolute
}

func pick[T any](d dice, choices ...T) T { return choices[d.IntN(len(choices))] }

func (d dice) oneIn(n int) bool { return d.IntN(n) == 0 }

// content looks like requests, and differs at each offset.
func (d dice) content(bytes int) string {
	var text strings.Builder
	for text.Len() < bytes {
		text.WriteString(get("smuggled.test", fmt.Sprint("/", d.Uint32())))
	}
	return text.String()[:bytes]
}

func (d dice) chunks(content string) string {
	var wire strings.Builder
	for content != "" {
		n := 1 + d.IntN(len(content))
		fmt.Fprintf(&wire, pick(d, "%x", "%X", "0%x", "%x;a=b")+"\r\n%s\r\n", n, content[:n])
		content = content[n:]
	}
	return wire.String() + "0\r\n" + pick(d, "", "x-SUM:1\r\nA: 2\r\n") + "\r\n"
}

// conversation returns the exchanges of one client. Their IDs count from firstID.
func (d dice) conversation(firstID int) (all []*exchange) {
	for range d.IntN(3) {
		all = append(all, d.exchange(firstID+len(all), staysOpen))
	}
	last := pick(d, clientCloses, clientHalfCloses, clientCutsBody, clientResets, serverCloses, serverResets, switches)
	return append(all, d.exchange(firstID+len(all), last))
}

func (d dice) exchange(id int, end ending) *exchange {
	x := &exchange{id: id, toProxy: d.toProxy, ending: end}
	x.method = pick(d, "GET", "GET", "HEAD", "POST", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "PROPFIND", "M-SEARCH")
	host := pick(d, "Host: ", "host: ", "HOST:\t") + pick(d, "ok.test", "OK.test.:80")
	fields := []string{fmt.Sprint("X-Id: ", id), host}
	for range d.IntN(5) {
		fields = append(fields, pick(d, "SOAPAction: play", "x-api-key:1", "Cookie: a=b", "cookie:  c=d ", "X_Under: 1",
			"Pragma: no-cache", "X-Empty:", "X-Name: Zo\xeb", "TE: trailers", "X-Folded: a\r\n b",
			"X-Long: "+strings.Repeat("x", 20000)))
	}
	switch {
	case end == switches:
		x.method = "GET"
		fields = append(fields, "connection: keep-alive, Upgrade", pick(d, "upgrade:WebSocket", "Upgrade: h2c, websocket"))
	case d.oneIn(5):
		fields = append(fields, "Connection: Upgrade, HTTP2-Settings", "HTTP2-Settings: AAMAAABk",
			pick(d, "Upgrade: h2c", "upgrade: TLS/1.2"))
	case d.oneIn(3):
		fields = append(fields, "connection: Keep-Alive")
	}
	fields = append(fields, d.addBody(x)...)
	d.Shuffle(len(fields), func(i, j int) { fields[i], fields[j] = fields[j], fields[i] })
	target := pick(d, "/", "/a?b=c&d=%zz", "/sale-50%.html", "//a/../b;c", "/%2F%c3%A4", "/ä|{}", "*",
		"/"+strings.Repeat("long", 5000)+"%", "HTTP://ok.test", "http://ok.test/a%2f|%?", "http://ok.test?a")
	if d.toProxy && !strings.Contains(target, "://") {
		target = "http://ok.test" + strings.TrimPrefix(target, "*")
	}
	version := "HTTP/1.1"
	if len(x.body) == 0 && d.oneIn(8) {
		version = "HTTP/1.0"
	}
	x.head = fmt.Sprintf("%s %s %s\r\n%s\r\n\r\n", x.method, target, version, strings.Join(fields, "\r\n"))
	if d.oneIn(8) {
		x.head = strings.ReplaceAll(x.head, "\r\n", "\n")
	}
	x.response = d.response(x)
	return x
}

// addBody may give an exchange a body, and returns the fields for it.
func (d dice) addBody(x *exchange) (fields []string) {
	isCut := x.ending == clientCutsBody
	bytes := pick(d, 0, 0, 2, 700, 70000)
	switch x.ending {
	case switches:
		return nil
	case clientResets:
		bytes = slowBytes
	case clientCutsBody:
		bytes = cmp.Or(bytes, 100)
	}
	x.body = d.content(bytes)
	switch {
	case bytes > 0 && !isCut && d.oneIn(3):
		x.body = d.chunks(x.body)
		fields = append(fields, pick(d, "Transfer-Encoding: chunked", "transfer-encoding:Chunked"), "trailer: x-SUM, A")
	case bytes > 0 || d.oneIn(3):
		fields = append(fields, fmt.Sprint(pick(d, "Content-Length: ", "content-length: ", "Content-length:0"), bytes))
	}
	if isCut {
		x.body = x.body[:bytes/2]
	}
	if bytes == 0 || (x.ending != staysOpen && x.ending != clientCloses) {
		return fields
	}
	x.isEarly = d.oneIn(3)
	if d.oneIn(2) {
		x.invites = !x.isEarly && !d.oneIn(5)
		x.waits = (x.invites || x.isEarly) && d.oneIn(2)
		fields = append(fields, pick(d, "Expect: 100-continue", "expect: 100-Continue"))
	}
	return fields
}

func (d dice) response(x *exchange) string {
	if x.ending == switches {
		return "HTTP/1.1 101 Switching Protocols\r\nupgrade: WebSocket\r\nConnection: Upgrade\r\n\r\n"
	}
	head := pick(d, "", "", "", "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n") + "HTTP/1.1 "
	fields := pick(d, "", "connection: keep-alive\r\n", "x-ODD:  a \r\nSet-Cookie: a\r\nset-cookie: b\r\n")
	content := d.content(pick(d, 0, 5, 3000, 90000))
	if x.ending == serverResets {
		content = d.content(slowBytes)
	} else if x.isEarly {
		content = d.content(5) // neither peer reads while it writes
	}
	head += pick(d, "200 OK", "200 ", "401 Unauthorized") + "\r\n" + fields
	switch {
	case x.method == "HEAD":
		return fmt.Sprintf("%sContent-Length: %d\r\n\r\n", head, len(content))
	case (x.ending == serverCloses || x.ending == serverResets) && d.oneIn(2):
		return head + "\r\n" + content
	case d.oneIn(8):
		return "HTTP/1.1 " + pick(d, "204 No Content", "304 Not Modified") + "\r\n" + fields + "\r\n"
	case d.oneIn(3):
		return head + "transfer-encoding: chunked\r\n\r\n" + d.chunks(content)
	}
	return fmt.Sprintf("%scontent-length: %d\r\n\r\n%s", head, len(content), content)
}
