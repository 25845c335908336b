package child

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
)

func TestChildHasTheListsOfRun(t *testing.T) {
	sites.UseDNS(t)
	c := sites.New(t)
	sites.Serve(t, c.Internet, 443, nil)

	t.Run("a list, a summary and a report", func(t *testing.T) {
		v := newVM(t, c.Node, "web")
		v.boot(`curl -4ksS https://a.test; curl -6ksS https://a.test
			curl -ksS https://b.test; curl -4ksS --connect-to ::a.test: https://c.test; exit 7`,
			"--allow", "a.test", "--report", v.dir+"/report.json")
		v.ends(7, "is online with the address 172.30.", "mknetd: denied", "--allow b.test,c.test")
		v.leftNothing()
		if out := v.read("stdout"); strings.Count(out, "site a.test for") != 2 || strings.Count(out, "site ") != 2 {
			t.Errorf("the server has answered %q, want a.test in both families and nothing else", out)
		}
		var report struct {
			Name   string
			Status int
			Allow  []string
		}
		netlab.Must(t, json.Unmarshal([]byte(v.read("report.json")), &report))
		if got := fmt.Sprint(report); got != "{web 7 [b.test c.test]}" {
			t.Errorf("the report has %s", got)
		}
	})
	t.Run("no list opens nothing", func(t *testing.T) {
		v := newVM(t, c.Node, "closed").boot("! curl -ksS https://"+sites.Address(netlab.IPv4, "a.test"), "--fail-on-denial")
		v.ends(123, "can connect to nothing", "203.0.113.1")
	})
	t.Run("a learned policy works", func(t *testing.T) {
		learner := newVM(t, c.Node, "learner").boot("curl -ksS https://b.test", "--learn")
		learner.ends(0, "site b.test")
		v := newVM(t, c.Node, "taught").boot("curl -ksS https://b.test && ! curl -ksS https://a.test", "-f", learner.dir+"/stdout")
		v.ends(0, "--allow a.test")
	})
	t.Run("a learned policy does not name the gateway", func(t *testing.T) {
		netlab.ServeTCP(t, nil, "127.0.0.1:5432")
		v := newVM(t, c.Node, "local").boot("busybox nc -w 60 $MKNET_GATEWAY 5432 </dev/null", "--learn", "--allow", "localhost:5432")
		v.ends(0)
		if policy := v.read("stdout"); strings.Contains(policy, "172.30.") || !strings.Contains(policy, "localhost:5432") {
			t.Errorf("the policy is:\n%s", policy)
		}
	})
	t.Run("the host has only a DNS cache on its loopback", func(t *testing.T) {
		netlab.Must(t, os.WriteFile("/etc/resolv.conf", []byte("nameserver 127.0.0.53\n"), 0o644))
		newVM(t, c.Node, "cached").boot("curl -ksS https://a.test", "--allow", "a.test").ends(0)
	})
}

func testChildHasThePortsOfRun(t *testing.T, n *node.Node) {
	for _, port := range []int{5432, 5433} {
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintln(w, "the host's port", port)
		})}
		go func() { _ = server.Serve(sites.Listen(t, nil, port)) }()
	}
	v := newVM(t, n, "web")
	netlab.Must(t, os.WriteFile(v.dir+"/index.html", []byte("the child's page"), 0o644))
	v.boot(`curl -sS http://$MKNET_GATEWAY:5432; curl -sS http://$MKNET_GATEWAY:5433; echo asked
		exec busybox httpd -f -p 80 -h "$VM"`, "-p", "8080:80", "--allow", "localhost:5432")
	ep := v.awaitOnline()
	v.await("stdout", "asked", 1)
	if out := v.read("stdout"); out != "the host's port 5432\nasked\n" {
		t.Errorf("the child has read %q, want only the allowed port", out)
	}

	readPage := func() error {
		reply, err := http.Get("http://localhost:8080")
		if err != nil {
			return err
		}
		defer reply.Body.Close()
		if page, _ := io.ReadAll(reply.Body); string(page) != "the child's page" {
			return fmt.Errorf("the page is %q", page)
		}
		return nil
	}
	netlab.Eventually(t, node.Patience, readPage)
	netlab.MustNotConnect(t, n.Internet, netlab.At(netlab.HostAddr, 8080))
	netlab.MustNotConnect(t, n.Internet, netlab.At(ep.Address.String(), 80))

	if out := n.Command("policy", "allow", "web", "203.0.113.1:80"); !strings.Contains(out, "changed") || strings.Contains(out, "closed") {
		t.Errorf("the gateway's port is open, but policy allow says:\n%s", out)
	}

	// The warnings name a cure that child run has, and that cure works.
	closed := netlab.At(ep.Address.String(), 80) + "," + netlab.At(netlab.HostAddr, 80)
	sibling := newVM(t, n, "sibling").boot("curl -sS http://$MKNET_GATEWAY:8080", "--allow", closed+",localhost:8080")
	sibling.ends(0, "Publish the other one's port", "it is this host. For a server")
	netlab.Contains(t, sibling.read("stdout"), "the child's page")

	changePortsLater(t, n)

	second := newVM(t, n, "second").boot("true", "-p", "8080:80")
	second.ends(125, "port 8080", "choose another port")
	second.leftNothing()

	netlab.Must(t, readPage())
	http.DefaultClient.CloseIdleConnections()
	_ = v.Stop() // its status follows
	v.ends(143, "localhost:5432 at its gateway, "+ep.Gateway.String()+":5432", "8080", "--allow localhost:5433\n")
}
