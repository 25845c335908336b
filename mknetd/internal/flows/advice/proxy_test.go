package advice

import (
	"net/netip"
	"testing"

	"mknet/spec/api"
)

func TestFlowWithoutANameMayGoToTheProxy(t *testing.T) {
	p := Proxies([]string{"https_proxy=http://proxy.test:3128"}, []string{"proxy.test:3129"})[0]
	peer := netip.MustParseAddr("192.0.2.1")
	for _, c := range []struct {
		name string
		flow api.Flow
		want bool
	}{
		{"its port", api.Flow{Peer: peer, Protocol: "tcp", Port: 3128}, true},
		{"another port", api.Flow{Peer: peer, Protocol: "tcp", Port: 22}, false},
		{"another site", api.Flow{Peer: peer, Protocol: "tcp", Port: 3128, Name: "a.test"}, false},
	} {
		if got := p.Gets(c.flow); got != c.want {
			t.Errorf("%s: got %t, want %t", c.name, got, c.want)
		}
	}
}

func TestProxies(t *testing.T) {
	for pair, want := range map[string]string{
		"https_proxy=http://u:p/@x@Proxy.test:3128/":        "proxy.test",
		"ALL_PROXY=socks5h://[2001:db8::1]:1080":            "2001:db8::1",
		"npm_config_https_proxy=p:80":                       "p",
		"JAVA_TOOL_OPTIONS=-Xmx1g -Dhttps.proxyHost=p.test": "p.test",
		"no_proxy=a.test":                                   "",
		"GOPROXY=https://a.test":                            "",
		"http_proxy=":                                       "",
	} {
		if got := append(Proxies([]string{pair}, nil), Proxy{})[0].Host; got != want {
			t.Errorf("%s names the proxy %q, want %q", pair, got, want)
		}
	}
}
