package hostnames

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// socketMemory is that of a socket of the relay, in bytes.
type socketMemory struct{ held, receiveLimit int }

var memoryInSS = regexp.MustCompile(`skmem:\(r(\d+),rb(\d+),t\d+,tb\d+,f\d+,w(\d+)`)

// relaySockets returns the sockets that match a filter of ss.
func (l *lab) relaySockets(t *testing.T, filter string) (all []socketMemory) {
	const script = `for pid in $(cat /proc/$0/task/*/children); do
		if grep -q mknetd-http /proc/$pid/cmdline; then nsenter -n -t $pid ss -Htmn $1; fi; done`
	shown := netlab.Shell(t, script, fmt.Sprint(l.Resolver.Process.Pid), filter)
	for _, found := range memoryInSS.FindAllStringSubmatch(shown, -1) {
		received, _ := strconv.Atoi(found[1])
		limit, _ := strconv.Atoi(found[2])
		unsent, _ := strconv.Atoi(found[3])
		all = append(all, socketMemory{received + unsent, limit})
	}
	return all
}

// download reads the first bytes of an endless page.
func (c client) download(t *testing.T, bytes int64) io.Reader {
	t.Helper()
	body := c.send(t, get("ok.test", "/bytes/1000000000000")).head(t, http.StatusOK).Body
	_, err := io.CopyN(io.Discard, body, bytes)
	netlab.Must(t, err)
	return body
}

func TestUnreadDownloadsHaveAQuota(t *testing.T) {
	const downloads, mostBytes = 100, 16*(4<<20) + 84*(192<<10)
	l := newLab(t)
	b := l.boot(t, "veth", "box", "ok.test:80")
	b.Run(t, "sysctl", "-qw", "net.ipv4.tcp_rmem=4096 65536 65536")
	l.Internet.Run(t, "sysctl", "-qw", "net.ipv4.tcp_notsent_lowat=65536") // the test's own memory
	for range downloads {
		b.connect(t, netlab.IPv4).download(t, 2<<20)
	}
	held := 0
	sockets := l.relaySockets(t, "")
	for _, s := range sockets {
		held += s.held
	}
	if held > mostBytes || len(sockets) != 2*downloads {
		t.Errorf("%d sockets hold %d MiB, want %d with at most %d MiB", len(sockets), held>>20, 2*downloads, mostBytes>>20)
	}
	t.Logf("%d MiB", held>>20)
}

func (b *box) openIdle(t *testing.T) {
	for range 50 {
		b.connect(t, netlab.IPv4).works(t, "ok.test")
	}
}

func TestDownloadBesideIdleConnectionsGetsLargeBuffers(t *testing.T) {
	l := newLab(t)
	b := l.boot(t, "veth", "box", "ok.test:80")
	b.openIdle(t)
	reused := b.connect(t, netlab.IPv4).works(t, "ok.test")
	netlab.Eventually(t, node.Patience, func() error { // newer connections take its buffers
		b.connect(t, netlab.IPv4)
		peer := fmt.Sprintf("dport = :%d", reused.LocalAddr().(*net.TCPAddr).Port)
		if sockets := l.relaySockets(t, peer); len(sockets) != 1 || sockets[0].receiveLimit > 32<<10 {
			return fmt.Errorf("an idle connection has %v", sockets)
		}
		return nil
	})
	body := reused.download(t, 0)
	netlab.Eventually(t, node.Patience, func() error {
		_, err := io.CopyN(io.Discard, body, 1<<20)
		netlab.Must(t, err)
		sockets := l.relaySockets(t, "")
		if !slices.ContainsFunc(sockets, func(s socketMemory) bool { return s.receiveLimit >= 1<<20 }) {
			return fmt.Errorf("no socket has a large buffer: %v", sockets)
		}
		return nil
	})
}

// TestCostOfTheMemoryQuota prints the time of a download beside idle connections, relative to one without them.
func TestCostOfTheMemoryQuota(t *testing.T) {
	suite.Target(t, "bench")
	const rounds = 7
	l := newLab(t)
	alone := l.boot(t, "veth", "alone", "ok.test:80")
	crowded := l.boot(t, "veth", "crowded", "ok.test:80")
	crowded.openIdle(t)
	compare := func(line string, bytes int64) {
		seconds := func(b *box) float64 {
			start := time.Now()
			c := b.connect(t, netlab.IPv4)
			defer c.Close()
			c.download(t, bytes)
			return time.Since(start).Seconds()
		}
		var ratios []float64
		for range rounds {
			usual := seconds(alone)
			crowded.connect(t, netlab.IPv4).works(t, "ok.test") // it takes the large buffers of the last download
			ratios = append(ratios, seconds(crowded)/usual)
		}
		slices.Sort(ratios)
		t.Logf("%s: %.2f (%.2f to %.2f)", line, ratios[rounds/2], ratios[0], ratios[rounds-1])
	}
	compare("512 MiB without a delay", 512<<20)
	l.delaySites(t, 20*time.Millisecond)
	compare("64 MiB with a delay of 20 ms", 64<<20)
}

// delaySites leads the host's packets for the sites through a TUN, because the kernel may lack netem.
func (l *lab) delaySites(t *testing.T, delay time.Duration) {
	const script = `ip tuntap add slow mode tun; ip link set slow up txqueuelen 4096
		sysctl -qw net.ipv4.conf.{all,slow}.rp_filter=0 net.ipv4.conf.slow.accept_local=1
		ip rule add pref 5 lookup local; ip rule del pref 0; ip rule add pref 1 iif slow lookup local
		ip rule add pref 2 to 203.0.113.1 lookup 7; ip route add default dev slow table 7
		sysctl -qw net.ipv4.ip_forward=1 net.ipv4.ip_early_demux=0`
	l.Internet.Run(t, "bash", "-ec", script)
	tun, err := l.Internet.OpenQueue("slow", unix.IFF_TUN)
	netlab.Must(t, err)
	type packet struct {
		bytes []byte
		due   time.Time
	}
	waiting := make(chan packet, 100000)
	go func() { // it ends with the TUN
		defer close(waiting)
		buffer := make([]byte, 1<<17)
		for n, err := tun.Read(buffer); err == nil; n, err = tun.Read(buffer) {
			waiting <- packet{slices.Clone(buffer[:n]), time.Now().Add(delay)}
		}
	}()
	go func() {
		for p := range waiting {
			time.Sleep(time.Until(p.due))
			_, _ = tun.Write(p.bytes) // fails after the end
		}
	}()
	t.Cleanup(func() {
		l.Internet.Run(t, "ip", "rule", "del", "pref", "2")
		tun.Close()
	})
}
