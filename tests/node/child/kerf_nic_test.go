package child

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"mknet/spec/endpoint"
	"mknet/tests/lab/kerf"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
)

const withNIC = "--virtio=net"

// largeBytes take 1.5 s at 8 Mbit/s.
const largeBytes = 1_500_000

// fetch is the child's HTTP client. The URL follows.
const fetch = "busybox wget -qO- "

// nicHost is a dual-stack host of kerf whose internet has a web server.
type nicHost struct {
	*kerfHost
	mu     sync.Mutex
	served []string // the server's own address in each request

	// A child downloads largeBytes, and then uploads them.
	asked, uploading, uploaded time.Time
}

func newNICHost(t *testing.T) *nicHost {
	sites.UseDNS(t)
	h := &nicHost{kerfHost: newKerfHost(t, sites.New(t).Node, kerf.Since(t, kerf.MK7))}
	server := &http.Server{Handler: h}
	for _, listener := range []net.Listener{sites.Listen(t, h.node.Internet, 80), sites.Listen(t, nil, 5432)} {
		go func() { _ = server.Serve(listener) }() // until the test closes the listener
	}
	return h
}

func (h *nicHost) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.served = append(h.served, r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr).IP.String())
	switch {
	case r.URL.Path == "/large":
		h.asked = time.Now()
		_, _ = w.Write(make([]byte, largeBytes)) // the usage counts them
	case r.Method == http.MethodPost:
		h.uploading = time.Now()
		_, _ = io.Copy(io.Discard, r.Body)
		h.uploaded = time.Now()
	default:
		fmt.Fprintln(w, "a page")
	}
}

// wantServed checks at the server which of its addresses the children have reached since the last call.
func (h *nicHost) wantServed(t *testing.T, addresses ...string) {
	t.Helper()
	h.mu.Lock()
	defer h.mu.Unlock()
	if !slices.Equal(h.served, addresses) {
		t.Errorf("the server has answered at %q, want %q", h.served, addresses)
	}
	h.served = nil
}

// tour is a script that asks for a.test and for an unlisted address in both families, and for the name b.test.
func tour() string {
	script := "busybox nslookup a.test >/dev/null; " + fetch + "http://b.test; "
	for _, f := range netlab.Families {
		for _, address := range []string{sites.Address(f, "a.test"), f.Internet} {
			script += fetch + "--header Host:a.test http://" + netlab.At(address, 80) + "; "
		}
	}
	return script
}

// wantTour checks that a child with the list a.test:80/tcp has made the tour.
func (h *nicHost) wantTour(t *testing.T) {
	t.Helper()
	h.wantServed(t, sites.Address(netlab.IPv4, "a.test"), sites.Address(netlab.IPv6, "a.test"))
}

// exec starts a child with a script as its job, and with more flags of child run.
func (r *kerfRun) exec(script string, flags ...string) *kerfRun {
	return r.load(append(flags, "--exec", "sh -c '"+script+"'"), nil)
}

func (r *kerfRun) link() string { return "mk-" + r.name + "-0" }

// download reads a page through a published port.
func download(t *testing.T, r *kerfRun, url string) (page []byte) {
	t.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: node.Patience}
	netlab.Await(t, r.Process, node.Patience, func() error {
		reply, err := client.Get(url)
		if err != nil {
			return err
		}
		defer reply.Body.Close()
		page, err = io.ReadAll(reply.Body)
		return err
	})
	return page
}

func TestKerfChildOnItsNIC(t *testing.T) {
	h := newNICHost(t)

	t.Run("list, denials, report and status, twice", func(t *testing.T) {
		r := h.create(t, withNIC)
		r.exec(tour()+"busybox ip -o link; exit 7", "--allow", "a.test:80/tcp", "--report", r.dir+"/report.json")
		r.ends(7, "mknetd: denied", "b.test", netlab.InternetAddr6)
		h.wantTour(t)
		r.lacks("mkn0")
		var report struct {
			Status int
			Allow  []string
		}
		netlab.Must(t, json.Unmarshal([]byte(r.read("report.json")), &report))
		netlab.Contains(t, fmt.Sprint(report), "{7 [", "b.test", netlab.InternetAddr+":80", netlab.InternetAddr6)

		// The second run has none of the first one's addresses.
		r.next().exec(tour()+"exit 0", "--fail-on-denial").ends(123)
		h.wantServed(t)
		r.leftAfterJobs(2)
	})
	t.Run("ports, limit and usage", func(t *testing.T) {
		script := fetch + "http://$MKNET_GATEWAY:5432 >/tmp/page; " + fetch + "http://a.test/large >/tmp/large; " +
			"busybox tr -c x x </tmp/large >/tmp/text; " + fetch + "--post-file /tmp/text http://a.test; " +
			"exec busybox httpd -f -h /tmp"
		flags := []string{"--allow", "a.test:80/tcp,localhost:5432", "-p", "8080:80", "--bandwidth=8mbit"}
		r := h.create(t, withNIC).load(flags, []string{"-c", `quiet -- sh -c "` + script + `"`})
		if page := download(t, r, "http://127.0.0.1:8080/page"); string(page) != "a page\n" {
			t.Errorf("the child serves %q", page)
		}
		h.mu.Lock()
		in, out := h.uploading.Sub(h.asked), h.uploaded.Sub(h.uploading)
		if min(in, out) < time.Second { // a busy machine only makes them longer
			t.Errorf("%d bytes have passed the limit in %s, and back in %s", largeBytes, in, out)
		}
		h.mu.Unlock()
		netlab.MustNotConnect(t, h.node.Internet, netlab.At(netlab.HostAddr, 8080))

		ep := r.endpoint()
		if ep.Mode != endpoint.Netdev || len(h.node.List(t)) != 1 {
			t.Errorf("want one endpoint of the mode netdev: %+v", h.node.List(t))
		}
		usage, err := h.node.Client(t).Usage(t.Context(), ep.Generation)
		netlab.Must(t, err)
		if usage.ReceivedBytes < largeBytes || usage.SentBytes < largeBytes {
			t.Errorf("the usage is %+v", usage)
		}
		if counters := r.instance.Network().LinkCounters(t, "eth0"); min(counters.RxBytes, counters.TxBytes) < largeBytes {
			t.Errorf("the NIC has carried only %d and %d bytes", counters.RxBytes, counters.TxBytes)
		}
		r.Signal(syscall.SIGTERM)
		r.ends(143)
		netlab.MustNotConnect(t, nil, "127.0.0.1:8080")
	})
	t.Run("a job's ports", func(t *testing.T) {
		r := h.create(t, withNIC)
		r.exec("cd /tmp; "+fetch+"http://127.0.0.1:5432 >page; exec busybox httpd -f -p 127.0.0.1:80",
			"--allow", "localhost:5432", "-p", "8080:80")
		if page := download(t, r, "http://127.0.0.1:8080/page"); string(page) != "a page\n" {
			t.Errorf("the job serves %q", page)
		}
		r.Signal(syscall.SIGTERM)
		r.ends(143)
	})
	t.Run("user, gentle stop and status of a command", func(t *testing.T) {
		const script = `busybox grep -e Uid -e NoNewPrivs /proc/self/status; trap 'exit 9' TERM; echo runs; ` +
			`while :; do busybox sleep 0.1; done`
		r := h.create(t, withNIC).idle("-c", `quiet -- sh -c "`+script+`"`)
		r.await("stdout", "runs\n", 1)
		netlab.Contains(t, r.read("stdout"), "Uid:\t65534\t", "NoNewPrivs:\t1")
		r.Signal(syscall.SIGTERM)
		r.ends(9)
		r.leftAfterJobs(1)
	})
	t.Run("a job outlives its shim", func(t *testing.T) {
		r := h.create(t, withNIC).heldJob(5)
		r.await("stdout", "runs", 1)
		shim := r.instance.ShimPID()
		netlab.Must(t, syscall.Kill(shim, syscall.SIGKILL))
		awaitEnd(t, "the shim", shim)
		netlab.MustPing(t, r.instance.Network(), r.endpoint().Gateway.String())
		r.endJob()
		r.ends(5, "gets a new mk-shim")
		r.leftAfterJobs(1)
	})
	t.Run("the operator deletes the endpoint", func(t *testing.T) {
		leaks := watchLeaks(t, h.node)
		r := h.create(t, withNIC).idle().online()
		cut := r.instance.Pause("kill --force")
		_, err := h.node.Client(t).DeleteEndpoint(t.Context(), r.endpoint().Generation)
		netlab.Must(t, err)
		until(t, "child run cuts the power", cut.Reached)
		leaks.wantClosed(r)
		cut.Resume()
		r.ends(125, "lost its endpoint to a DEL")
		r.left("ready", "load", "start", "kill --force", "unload")
	})
}

// dhcpImage makes an image without any software of mknet. Its init runs the script /job.
var dhcpImage = netlab.CopyBusybox("images/plain") + `
cd images/plain
mkdir etc dev
cp -a /dev/null dev
cat >lease <<'END'
#!/bin/busybox sh
[ $1 = bound ] || exit 0
busybox ip address add $ip/$mask dev $interface
busybox ip route add default via $router
echo nameserver ${dns%% *} >/etc/resolv.conf
END
cat >init <<'END'
#!/bin/busybox sh
export PATH=/bin
busybox ip link set eth0 up
busybox udhcpc -i eth0 -q -t 60 -T 1 -s /lease
` + fetch + `http://a.test >/etc/index.html
` + fetch + "http://" + netlab.InternetAddr + `
exec busybox httpd -f -h /etc
END
chmod +x lease init`

// awaitWarning checks that a run without a shim has said, by the time of the boot, what cannot work.
func (r *kerfRun) awaitWarning(words ...string) {
	r.t.Helper()
	r.await("stderr", "on its NIC", 1)
	netlab.Contains(r.t, r.read("stderr"), append(words, "no exit status", "the first signal cuts the power")...)
}

func TestKerfChildWithoutAShim(t *testing.T) {
	h := newNICHost(t)

	t.Run("an unchanged image", func(t *testing.T) {
		h.BuildInDaxfs()
		h.shell(t, dhcpImage)
		r := h.create(t, withNIC).with("--user", "root", "--allow", "a.test:80/tcp", "-p", "8080:80", "--",
			"--kernel=vmlinuz", "--image=plain", "--entrypoint=/init")
		r.awaitWarning("no mk-agent")
		if page := download(t, r, "http://127.0.0.1:8080/"); string(page) != "a page\n" {
			t.Errorf("the child serves %q", page)
		}
		h.wantServed(t, sites.Address(netlab.IPv4, "a.test"))
		r.Signal(syscall.SIGTERM)
		r.ends(143, "mknetd: denied", netlab.InternetAddr)
		r.left("ready", "load", "start", "kill --force", "unload")
	})
	t.Run("an instance without a ring", func(t *testing.T) {
		r := h.create(t, withNIC, "--static")
		r.job("exit 0").refused("--static", "no job can reach")

		script := tour() + "busybox grep -e Uid -e NoNewPrivs /proc/self/status >/tmp/status; busybox httpd -f -h /tmp"
		h.shell(t, `mknetd child initrd --add "$(command -v busybox)=/bin/busybox" -- busybox sh -c '`+script+`' >tour.cpio`)
		r = r.next().load([]string{"--allow", "a.test:80/tcp", "-p", "8080:80"}, []string{"--initrd=tour.cpio"})
		r.awaitWarning("--static", "no console")
		netlab.Contains(t, string(download(t, r, "http://127.0.0.1:8080/status")), "Uid:\t65534\t", "NoNewPrivs:\t1")
		h.wantTour(t)
		if r.instance.ShimPID() != 0 || strings.Contains(r.read("stdout"), "Kernel") {
			t.Errorf("the child has a shim or a console")
		}
		r.interrupt()
		r.left("ready", "load", "start", "kill --force", "unload")
	})
}
