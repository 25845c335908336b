package kubeapi

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"testing/fstest"

	"k8s.io/client-go/rest"
)

func TestHops(t *testing.T) {
	root := fstest.MapFS{
		"etc/resolv.conf":                 {Data: []byte("nameserver 127.0.0.53")},
		"run/systemd/resolve/resolv.conf": {Data: []byte("nameserver 192.0.2.53")},
	}
	for _, c := range []struct {
		server   string
		proxy    *url.URL
		want     string
		needsDNS bool
	}{
		{"192.0.2.1:6443", nil, "{the API server 192.0.2.1}", false},
		{"https://[2001:db8::1]", nil, "{the API server 2001:db8::1}", false},
		{"https://localhost/clusters/a", nil, "{the API server 127.0.0.1}", true},
		{"https://192.0.2.1", &url.URL{Host: "192.0.2.8:3128"}, "proxy for the API server 192.0.2.8}", false},
		{"https://192.0.2.1", &url.URL{Host: "localhost:3128"}, "proxy for the API server 127.0.0.1}", true},
	} {
		path, err := NewPath(&rest.Config{Host: c.server, Proxy: http.ProxyURL(c.proxy)}, root)
		if err != nil {
			t.Fatal(err)
		}
		got := fmt.Sprint(path.Hops(t.Context()))
		if !strings.Contains(got, c.want) || strings.Contains(got, "192.0.2.53") != c.needsDNS {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
