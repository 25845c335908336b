package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestProxy(t *testing.T) {
	for value, want := range map[string]string{
		"proxy.example.net:3128":                  "[proxy.example.net:3128]",
		"HTTP://Proxy.Example.net.:080/":          "[proxy.example.net:80]",
		`[proxy:1, 10.0.0.8:8080, "[fd00::8]:2"]`: "[proxy:1 10.0.0.8:8080 [fd00::8]:2]",
		"proxy.example.net":                       "with a port",
		"proxy.example.net:70000":                 "with a port",
		`"*.example.net:3128"`:                    "with a port",
		"http://me:secret@proxy.example.net:3128": "no user or password",
		"socks5://proxy.example.net:1080":         "plain HTTP proxy",
		"localhost:3128":                          "another address of this host",
		"cntlm.localhost:3128":                    "another address of this host",
		"127.0.1.1:3128":                          "another address of this host",
		`"[::ffff:127.0.0.1]:3128"`:               "another address of this host",
		"0.0.0.0:3128":                            "no unspecified",
		"[[2001:db8::1]:3128]":                    "IPv6 address",
	} {
		c, err := parse("", []byte("proxy: "+value), nil)
		got := fmt.Sprint(c.Proxy)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%s: got %s, want %s", value, got, want)
		}
	}
}
