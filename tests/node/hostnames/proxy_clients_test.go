package hostnames

import (
	"bufio"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/sites"
)

// The client's two messages of NTLM ([MS-NLMP], 2.2.1). The second has the user "d" in the domain "C".
var (
	negotiate    = ntlm("\x01\x00\x00\x00\x06\x82\x08\x00" + strings.Repeat("\x00", 16))
	authenticate = ntlm("\x03\x00\x00\x00" + strings.Repeat("\x00", 16) +
		"\x02\x00\x02\x00\x40\x00\x00\x00\x02\x00\x02\x00\x42\x00\x00\x00" + strings.Repeat("\x00", 16) +
		"\x01\x00\x00\x00C\x00d\x00")
)

func ntlm(message string) string {
	return "Proxy-Authorization: NTLM " + base64.StdEncoding.EncodeToString([]byte("NTLMSSP\x00"+message))
}

func TestNTLMWithAnyBody(t *testing.T) {
	l := newLab(t, proxyKey)
	sites.UseDNS(t)
	l.serve(t, strings.Replace(sites.NTLMSquid, "3129", "3128", 1), proxyPort)
	b := l.bootBehind(t, "veth", "box", "ok.test:80")
	for _, method := range []string{"POST", "DELETE", "PROPFIND", "GET"} {
		request := func(login string) string {
			return method + strings.TrimPrefix(get("ok.test", "http://ok.test/", login, "Content-Length: 4"), "GET") + "body"
		}
		c := b.toProxy(t, netlab.IPv4)
		c.send(t, request(negotiate)).gets(t, http.StatusProxyAuthRequired)
		page := c.send(t, request(authenticate)).gets(t, http.StatusOK)
		// The page also has squid's address, which may be of either family.
		netlab.Contains(t, page, "site ok.test ", fmt.Sprintf("got %x", sha256.Sum256([]byte("body"))))
	}
	c := b.toProxy(t, netlab.IPv4)
	c.send(t, get("ok.test", "http://ok.test/", negotiate, "Content-Length: 1")+"x").gets(t, http.StatusProxyAuthRequired)
	c.send(t, get("bad.test", "http://bad.test/", authenticate)).isRefused(t)
}

func TestURLWithAUser(t *testing.T) {
	l := newHostProxyLab(t, netlab.IPv4)
	b := l.bootBehind(t, "veth", "box", "ok.test:80")
	for name := range sites.HostProxies {
		t.Run(name, func(t *testing.T) {
			sites.StartHostProxy(t, name)
			for user, login := range map[string]string{
				"me:secret": "me:secret", "me%40corp:a%2Fb": "me@corp:a/b", "me@corp:50%": "me@corp:50%",
				"bad.test:80": "bad.test:80",
			} {
				b.toHostProxy(t, netlab.IPv4).send(t, get("ok.test", "http://"+user+"@ok.test/a@b")).gets(t, http.StatusOK)
				field := "Basic " + base64.StdEncoding.EncodeToString([]byte(login))
				netlab.Contains(t, l.wantHosts(t, "ok.test"), "GET /a@b ", field)
			}
			own := get("ok.test", "http://me:secret@ok.test/", "Authorization: Bearer own")
			b.toHostProxy(t, netlab.IPv4).send(t, own).gets(t, http.StatusOK)
			netlab.Contains(t, l.wantHosts(t, "ok.test"), "Bearer own")
			for _, target := range []string{
				"ok.test@bad.test/", "bad.test#@ok.test/", `bad.test\@ok.test/`, "bad.test?@ok.test/",
			} {
				b.toHostProxy(t, netlab.IPv4).send(t, get("ok.test", "http://"+target)).isRefused(t)
			}
		})
	}
}

// A request that reaches another site is a leak, even if its response is lost. So this test asks the server.
func TestNoBodyBecomesARequestAtAProxy(t *testing.T) {
	l := newHostProxyLab(t, netlab.IPv4)
	b := l.bootBehind(t, "veth", "box", "ok.test:80")
	forms := map[string][]string{}
	for name, parts := range ambiguous(func(site string) string { return "http://" + site }) {
		forms[name] = parts
		forms[name+" with a login"] = slices.Clone(parts)
		forms[name+" with a login"][0] = strings.Replace(parts[0], "\r\n", "\r\n"+negotiate+"\r\n", 1)
	}
	for name := range sites.HostProxies {
		t.Run(name, func(t *testing.T) {
			sites.StartHostProxy(t, name)
			leaked := leaks(forms, func() client {
				c := b.toHostProxy(t, netlab.IPv4)
				netlab.Must(t, c.SetDeadline(time.Now().Add(2*time.Second))) // cntlm's parent awaits the body of a GET
				return c
			})
			hosts, _ := l.web.Take()
			if len(leaked) > 0 || slices.Contains(hosts, "bad.test") || !slices.Contains(hosts, "ok.test") {
				t.Errorf("the server has got requests for %q, and these forms got the other site's page: %q", hosts, leaked)
			}
		})
	}
}

// tinyproxy passes chunks on, and a server that reads only Content-Length would get no body.
func TestBodyOfAGETKeepsItsLength(t *testing.T) {
	l := newHostProxyLab(t, netlab.IPv4)
	sites.StartHostProxy(t, "tinyproxy")
	b := l.bootBehind(t, "veth", "box", "ok.test:80")
	const body = `{"query": {"term": {"url": "http://a.test/"}}}`
	request := get("ok.test", "http://ok.test/", fmt.Sprint("Content-Length: ", len(body))) + body
	page := b.toHostProxy(t, netlab.IPv4).send(t, request).gets(t, http.StatusOK)
	netlab.Contains(t, page, fmt.Sprintf("got %x", sha256.Sum256([]byte(body))))
	netlab.Contains(t, l.wantHosts(t, "ok.test"), fmt.Sprint("Content-Length: ", len(body)))
}

// cntlm ignores the body of these methods. Its next hop must answer without that body, and squid does not.
func TestBodyOfAGETIsNoRequestForCntlm(t *testing.T) {
	l := newHostProxyLab(t, netlab.IPv4)
	sites.StartHostProxy(t, "cntlm")
	listener := sites.Listen(t, l.Internet, 81)
	b := l.bootBehind(t, "veth", "box", "ok.direct.test:81")
	bad := get("bad.direct.test:81", "http://bad.direct.test:81/")
	for _, method := range []string{"GET", "HEAD", "get", "DELETE", "OPTIONS"} {
		head := get("ok.direct.test:81", "http://ok.direct.test:81/", "Proxy-Connection: keep-alive",
			fmt.Sprint("Content-Length: ", len(bad)))
		c := b.toHostProxy(t, netlab.IPv4).send(t, method+strings.TrimPrefix(head, "GET")+bad)
		server, err := listener.Accept()
		netlab.Must(t, err)
		defer server.Close()
		r, err := http.ReadRequest(bufio.NewReader(server))
		if err != nil || r.Host != "ok.direct.test:81" {
			t.Fatalf("before the %s, the server has got %+v, %v", method, r, err)
		}
		fmt.Fprint(server, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: keep-alive\r\n\r\n")
		c.head(t, http.StatusOK)
	}
}
