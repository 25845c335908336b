// Package browsers runs Node and Chromium under a rule with the protocol tls.
package browsers

import (
	"crypto/tls"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/sites"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	suite.Package("callers")
	netlab.Main(m)
}

// script prints the page of a site, with the server name of another if you give one.
const script = `const [, family, host, port, servername] = process.argv
require('https').get({family: +family, host, port, servername, rejectUnauthorized: false}, r => r.pipe(process.stdout)).on('error', e => console.log(e.code))`

func TestBrowsers(t *testing.T) {
	suite.Root(t)
	for _, program := range []string{"node", "chromium"} {
		if _, err := exec.LookPath(program); err != nil {
			netlab.Missing(t, err, "make callers")
		}
	}
	sites.UseDNS(t)
	c := sites.New(t)
	sites.Serve(t, c.Internet, 443, nil)
	sites.Serve(t, c.Internet, 444, &tls.Config{CurvePreferences: []tls.CurveID{tls.CurveP384}}) // asks for a second hello
	sites.Serve(t, c.Internet, 445, &tls.Config{MaxVersion: tls.VersionTLS12})
	w := c.BootWorkload(t, "veth", "pod", nil)
	c.Allow(t, w, "reject", sites.Rule("tls", "*.ok.test"))

	t.Run("node", func(t *testing.T) {
		netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
			for _, port := range []string{"443", "444", "445"} {
				netlab.Contains(t, w.Run(t, "node", "-e", script, f.Pick("4", "6"), "a.ok.test", port), "site a.ok.test")
			}
			netlab.Contains(t, w.Run(t, "node", "-e", script, f.Pick("4", "6"), "a.ok.test", "443", "other.test"), "ECONNRESET")
		})
	})

	// Chromium shuffles its extensions, so about half of its hellos have the name in the second
	// segment. The sites publish ECH keys, with which it would send another name.
	t.Run("chromium", func(t *testing.T) {
		var urls []string
		for i := range 18 {
			urls = append(urls, fmt.Sprintf("'https://%d.ok.test:%d'", i, 443+i%3))
		}
		page := netlab.WriteFile(t, `<script>Promise.allSettled([`+strings.Join(urls, ", ")+`, 'https://other.test'].map(u => fetch(u).then(r => r.text())))
			.then(all => document.body.innerText = all.map(r => r.value || 'no' + ' page').join())</script>`)
		netlab.Run(t, "mv", page, page+".html")
		sites.Resolve(t, w, "a.ok.test")
		got := w.Run(t, "timeout", "300", "chromium", "--headless", "--no-sandbox", "--disable-gpu", "--no-proxy-server", "--ignore-certificate-errors",
			"--disable-web-security", "--user-data-dir="+t.TempDir(), "--host-resolver-rules=MAP other.test "+sites.Address(netlab.IPv4, ""),
			"--virtual-time-budget=60000", "--dump-dom", "file://"+page+".html")
		for i := range urls {
			netlab.Contains(t, got, fmt.Sprintf("site %d.ok.test", i))
		}
		netlab.Contains(t, got, "no page")
		for _, f := range c.FlowsOf(t, "pod") {
			if f.Protocol == "tls" && f.Verdict != "allow" && f.Name != "other.test" {
				t.Errorf("a hello was denied: %+v", f)
			}
		}
	})
}
