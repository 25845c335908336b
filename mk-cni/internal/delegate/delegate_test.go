package delegate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestParse(t *testing.T) {
	const one = `"ips":[{"address":"10.1.2.3/24","gateway":"10.1.2.1"}]`
	for _, tc := range []struct {
		name, doc, want string
		err             string
	}{
		{"of 1.0.0", `{` + one + `,"routes":[{"dst":"0.0.0.0/0"}]}`, "10.1.2.3/24 10.1.2.1 [0.0.0.0/0]", ""},
		{"of 0.4.0", `{"ips":[{"version":"4","address":"10.1.2.3/24"}],"dns":{}}`, "10.1.2.3/24 invalid IP []", ""},
		{"routes by the gateway", `{` + one + `,"routes":[{"dst":"10.9.1.1/16","gw":"10.1.2.1","table":254,"scope":0},{"dst":"0.0.0.0/0"}]}`, "10.1.2.3/24 10.1.2.1 [10.9.0.0/16 0.0.0.0/0]", ""},
		{"an interface", `{"interfaces":[{"name":"x"}],` + one + `}`, "10.1.2.3/24 10.1.2.1 []", ""},
		{"no address", `{"ips":[]}`, "", "no address"},
		{"null", `{"ips":[null]}`, "", "no address"},
		{"empty", ``, "", "not valid"},
		{"two addresses", `{"ips":[{"address":"10.1.2.3/24"},{"address":"10.1.3.3/24"}]}`, "", "2 addresses"},
		{"IPv6", `{"ips":[{"address":"fd00::2/64"}]}`, "", "IPv6 alone"},
		{"two of IPv6", `{"ips":[{"address":"fd00::2/64"},{"address":"10.1.2.3/24"},{"address":"fd01::2/64"}]}`, "", "2 addresses of IPv6"},
		{"mapped", `{"ips":[{"address":"::ffff:10.1.2.4/120"},{"address":"10.1.2.3/24"}]}`, "", "is an IPv4 address"},
		{"no prefix length", `{"ips":[{"address":"10.1.2.3"}]}`, "", "no prefix length"},
		{"gateway", `{"ips":[{"address":"10.1.2.3/24","gateway":"x"}]}`, "", "is no address"},
		{"null route", `{` + one + `,"routes":[null]}`, "", "null"},
		{"IPv6 route", `{` + one + `,"routes":[{"dst":"::/0"}]}`, "", "no IPv6 address"},
		{"another gateway", `{` + one + `,"routes":[{"dst":"10.9.0.0/16","gw":"10.1.2.9"}]}`, "", "gw 10.1.2.9"},
		{"attributes", `{` + one + `,"routes":[{"dst":"10.9.0.0/16","priority":5,"table":7,"mtu":1300,"advmss":1200}]}`, "10.1.2.3/24 10.1.2.1 [] [{10.9.0.0/16 5 7 1300 1200}]", ""},
		{"negative priority", `{` + one + `,"routes":[{"dst":"10.9.0.0/16","priority":-5}]}`, "", "priority"},
		{"scope", `{` + one + `,"routes":[{"dst":"10.9.0.0/16","scope":253}]}`, "", "scope 253"},
		{"dns", `{` + one + `,"dns":{"nameservers":["no address"]}}`, "", "its dns"},
	} {
		g, err := parse([]byte(tc.doc))
		switch {
		case tc.err != "":
			if err == nil || !strings.Contains(err.Error(), tc.err) {
				t.Errorf("%s: %v, want an error with %q", tc.name, err, tc.err)
			}
		case err != nil:
			t.Errorf("%s: %v", tc.name, err)
		default:
			if got := strings.TrimSuffix(fmt.Sprint(g.Address, g.Gateway, g.Routes, g.Tuned), " []"); got != tc.want {
				t.Errorf("%s: %s, want %s", tc.name, got, tc.want)
			}
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(`{"ips":[{"address":"10.1.2.3/24","gateway":"10.1.2.1"}],"routes":[{"dst":"0.0.0.0/0","table":254}],"dns":{"search":["x"]}}`))
	f.Add([]byte(`{"ips":[null],"routes":[null]}`))
	f.Fuzz(func(t *testing.T, doc []byte) {
		g, err := parse(doc)
		if err != nil {
			return
		}
		if !g.Address.Addr().Is4() || g.DNS.Validate() != nil {
			t.Errorf("accepted %q as %+v", doc, g)
		}
		for _, r := range g.Routes {
			if !r.Addr().Is4() || r != r.Masked() {
				t.Errorf("accepted %q with route %s", doc, r)
			}
		}
	})
}

// script writes an IPAM plugin in shell and finds it in the second folder of CNI_PATH.
func script(t *testing.T, text string) *Plugin {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "ipam"), []byte("#!/bin/sh\n"+text), 0o755); err != nil {
		t.Fatal(err)
	}
	env := []string{"PATH=" + os.Getenv("PATH"), "CNI_COMMAND=ADD", "CNI_CONTAINERID=c1", "CNI_IFNAME=eth0", "CNI_NETNS=/run/x", "CNI_ARGS=A=B", "OTHER=kept"}
	p, err := Find("ipam", "/nonexistent:"+dir, env, []byte("the whole configuration"))
	if err != nil {
		t.Fatal(err)
	}
	p.Stderr = new(bytes.Buffer)
	return p
}

// The plugin gets the caller's environment with its own verb, and the whole configuration.
// Its standard error is passed on.
func TestPluginGetsEverything(t *testing.T) {
	p := script(t, `echo "$CNI_COMMAND $CNI_CONTAINERID $CNI_IFNAME $CNI_NETNS $CNI_ARGS $OTHER" "$(cat)" >&2`)
	if err := p.Do(t.Context(), "STATUS"); err != nil {
		t.Fatal(err)
	}
	if err := p.Of("c2", "net1").Do(t.Context(), "DEL"); err != nil {
		t.Fatal(err)
	}
	want := "STATUS c1 eth0 /run/x A=B kept the whole configuration\nDEL c2 net1   kept the whole configuration\n"
	if got := p.Stderr.(*bytes.Buffer).String(); got != want {
		t.Errorf("it saw\n%s\nwant\n%s", got, want)
	}
}

func TestAdd(t *testing.T) {
	p := script(t, `echo '{"cniVersion":"1.1.0","ips":[{"address":"10.1.2.3/24"}],"dns":{"nameservers":["1.1.1.1"]}}'`)
	g, err := p.Add(t.Context())
	if err != nil || g.Address.String() != "10.1.2.3/24" || !slices.Equal(g.DNS.Nameservers, []string{"1.1.1.1"}) {
		t.Errorf("%+v, %v", g, err)
	}
}

func TestPluginFails(t *testing.T) {
	for name, tc := range map[string]struct {
		script string
		code   uint
		words  string
	}{
		"error object":     {`echo '{"code":11,"msg":"busy","details":"later"}'; exit 1`, 11, "ipam ipam: ADD: busy; later"},
		"no error object":  {`echo words >&2; exit 3`, 0, `exit status 3, and no error object: "words"`},
		"killed":           {`kill -9 $$`, 0, "killed"},
		"junk":             {`echo junk`, 2, "not valid"},
		"more than enough": {`yes 0123456789abcdef | head -c 2000000`, 0, "wrote more than"},
	} {
		_, err := script(t, tc.script).Add(t.Context())
		var said *Error
		if !errors.As(err, &said) || said.Code != tc.code || !strings.Contains(err.Error(), tc.words) {
			t.Errorf("%s: %v, want code %d with %q", name, err, tc.code, tc.words)
		}
		if own := name == "error object"; strings.Contains(fmt.Sprint(err), "its code") != own {
			t.Errorf("%s: %v, want a code in the text only if the plugin gave it", name, err)
		}
	}
	for _, name := range []string{"", "..", "a/b", "absent"} {
		var missing *NotFoundError
		if _, err := Find(name, "/usr/bin:/bin", nil, nil); !errors.As(err, &missing) {
			t.Errorf("Find(%q): %v", name, err)
		}
	}
}

// mk-cni stops waiting for a plugin that hangs, and for a plugin that has ended but left
// its output open.
func TestPluginHangs(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	var said *Error
	if _, err := script(t, `exec sleep 600`).Add(ctx); !errors.As(err, &said) || said.Code != 11 {
		t.Errorf("a plugin that hangs: %v, want code 11", err)
	}
	pid := filepath.Join(t.TempDir(), "pid")
	err := script(t, `sleep 600 & echo $! > `+pid).Do(t.Context(), "DEL")
	if err == nil || !strings.Contains(err.Error(), "WaitDelay") {
		t.Errorf("a plugin whose output stays open: %v", err)
	}
	if data, err := os.ReadFile(pid); err != nil {
		t.Error(err)
	} else if p := pidOf(t, string(data)); p != nil {
		_ = p.Kill()
	}
}

func pidOf(t *testing.T, text string) *os.Process {
	t.Helper()
	var n int
	if _, err := fmt.Sscan(text, &n); err != nil {
		t.Fatal(err)
	}
	p, err := os.FindProcess(n)
	if err != nil {
		t.Fatal(err)
	}
	return p
}
