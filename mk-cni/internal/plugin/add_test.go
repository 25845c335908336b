package plugin

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/mk-cni/internal/cache"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// Each CNI version has its own result.
func TestResultOfEachVersion(t *testing.T) {
	for _, v := range supportedVersions {
		t.Run(v, func(t *testing.T) {
			l := newLab(t)
			l.daemon.generation = endpoint.Generation{0xab, 0xcd, 15: 1}
			in := l.add()
			in.version = v
			in.members = `"dns":{"nameservers":["1.1.1.1"],"domain":"x.local","search":["x.local"],"options":["ndots:2"]}`
			got := strings.ReplaceAll(l.ok(in).stdout, l.ns.Path(), "/run/netns/NS")
			golden := filepath.Join("testdata", "result-"+v+".golden")
			if *update {
				if err := os.WriteFile(golden, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			want, err := os.ReadFile(golden)
			if err != nil {
				t.Fatal(err)
			}
			if got != string(want) {
				t.Errorf("result\n%s\nwant (update with -update)\n%s", got, want)
			}
		})
	}
}

// go-cni maps interfaces by name, and CRI takes the address of eth0. Podman wants a MAC
// address on every interface of the sandbox. portmap looks for the address of the interface
// CNI_IFNAME.
func TestResultFitsAllRuntimes(t *testing.T) {
	l := newLab(t)
	var res struct {
		Interfaces []struct{ Name, Mac, Sandbox string }
		IPs        []struct {
			Interface int
			Address   string
		}
	}
	if err := json.Unmarshal([]byte(l.ok(l.add()).stdout), &res); err != nil {
		t.Fatal(err)
	}
	inside := 0
	for i, inf := range res.Interfaces {
		if inf.Sandbox == "" {
			if inf.Name == "eth0" {
				t.Errorf("interfaces[%d] is a host link called eth0", i)
			}
			continue
		}
		inside++
		if inf.Name != "eth0" || inf.Mac != "00:00:00:00:00:00" || inf.Sandbox != l.ns.Path() {
			t.Errorf("interfaces[%d] = %+v", i, inf)
		}
	}
	if inside != 1 || len(res.IPs) != 1 || res.IPs[0].Interface != 0 || res.IPs[0].Address != "172.30.0.2/30" {
		t.Errorf("result %+v: want one interface inside and its one address", res)
	}
}

func TestAddSendsAllParameters(t *testing.T) {
	l := newLab(t)
	in := l.add()
	in.args = "K8S_POD_UID=u1;IgnoreUnknown=1;K8S_POD_NAME=p;FOO=BAR;K8S_POD_NAMESPACE=ns"
	in.members = `"mode":"multikernel","mtu":1300,"hostAccess":"allow","podAccess":"allow","publishPorts":false,"dns":{"nameservers":["1.1.1.1"]},` +
		`"runtimeConfig":{"dns":{"Servers":["2.2.2.2"]},"bandwidth":{"ingressRate":8000,"ingressBurst":800},"ips":["172.30.0.6/30"]}`
	l.ok(in)
	want := api.CreateRequest{
		Attachment: l.att(), Mode: endpoint.Multikernel, NetnsPath: l.ns.Path(), MTUBytes: 1300, Address: netip.MustParseAddr("172.30.0.6"),
		DNS: endpoint.DNS{Nameservers: []string{"2.2.2.2"}}, HostAccess: endpoint.Allow, PodAccess: endpoint.Allow,
		Bandwidth: &endpoint.Bandwidth{IngressRate: 8000, IngressBurst: 800}, Pod: endpoint.Pod{Namespace: "ns", Name: "p", UID: "u1"},
	}
	got := l.daemon.lastReq
	if got.RequestID == "" {
		t.Error("the ADD cannot be repeated: it has no request ID")
	}
	if got.RequestID = ""; !reflect.DeepEqual(got, want) {
		t.Errorf("asked for %+v\nwant      %+v", got, want)
	}
	if got := l.cacheFiles(); len(got) != 1 {
		t.Errorf("cache holds %v, want one entry", got)
	}
}

// Podman's reload deletes and adds again with the addresses of the last result.
func TestPodmanReload(t *testing.T) {
	l := newLab(t)
	l.ok(l.add())
	l.ok(invocation{verb: "DEL", netns: l.ns.Path()})
	in := l.add()
	in.args = "IgnoreUnknown=1;K8S_POD_NAME=web;MAC=00:00:00:00:00:00;IP=172.30.0.2"
	if res := l.ok(in); !strings.Contains(res.stdout, "172.30.0.2/30") {
		t.Errorf("address is not the one asked for: %s", res.stdout)
	}
}

func TestAddRefusals(t *testing.T) {
	for _, tc := range []struct {
		err  *api.Error
		code uint
	}{
		{api.Errorf(api.AlreadyExists, "eth0 is there already"), 100},
		{api.Errorf(api.ResourceExhausted, "no free address"), 104},
		{api.Retryablef(api.ResourceExhausted, "too many calls"), 11},
		{api.Errorf(api.Unavailable, "egress is missing"), 11},
		{api.Errorf(api.Unsupported, "no TUN in this kernel"), 2},
		{api.Errorf(api.InvalidArgument, "mtu"), 7},
		{api.Errorf(api.Internal, "defect"), 105},
	} {
		t.Run(string(tc.err.Code), func(t *testing.T) {
			l := newLab(t)
			tc.err.Details = []string{"a further line"}
			l.daemon.fail["POST /v1/endpoints"] = tc.err
			l.fails(l.add(), tc.code, tc.err.Message, string(tc.err.Code), "a further line", "mknet/c1/eth0")
			l.unchanged()
		})
	}
}

func TestDuplicateAddLeavesTheFirst(t *testing.T) {
	l := newLab(t)
	res := l.added(l.add())
	l.fails(l.add(), 100, "mknet/c1/eth0")
	l.ok(invocation{verb: "CHECK", netns: l.ns.Path(), members: withPrev(res)})
	l.daemon.called()
	l.ok(invocation{verb: "DEL"})
	if calls := l.daemon.called(); !slices.Equal(calls, []string{"DELETE /v1/endpoints/G"}) {
		t.Errorf("DEL called %v, want the generation alone", calls)
	}
	l.unchanged()
}

func TestMknetdRefusesVethMode(t *testing.T) {
	l := newLab(t)
	l.daemon.fail["POST /v1/endpoints"] = api.Errorf(api.Unsupported, `"mode": "veth" is not supported by this daemon`)
	in := l.add()
	in.members = `"mode":"veth","ipMasq":true`
	l.fails(in, 2, "veth")
	l.unchanged()
}

func TestNetnsIsAPlainFile(t *testing.T) {
	l := newLab(t)
	dir := t.TempDir()
	plain, fifo := dir+"/plain", dir+"/fifo"
	if err := os.WriteFile(plain, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{plain, fifo, dir, "/dev/null", "/proc/self/ns/mnt", "/nonexistent", "/proc/0/ns/net"} {
		l.fails(invocation{verb: "ADD", netns: path}, 4, "CNI_NETNS", path)
		l.ok(invocation{verb: "DEL", netns: path})
	}
	for _, call := range l.daemon.called() {
		if call != "POST /v1/delete" {
			t.Errorf("called %s", call)
		}
	}
	l.unchanged()
}

func TestTheHostsOwnNamespaceIsRefused(t *testing.T) {
	l := newLab(t)
	own := fmt.Sprintf("/proc/%d/ns/net", os.Getpid())
	l.fails(invocation{verb: "ADD", netns: own}, 4, "CNI_NETNS", "mk-cni itself")
	l.ok(invocation{verb: "DEL", netns: own})
	l.unchanged()
}

// If the namespace is deleted while mknetd works, mk-cni rolls the ADD back: the runtime
// may send no DEL for it.
func TestNamespaceVanishesDuringAdd(t *testing.T) {
	for _, replaced := range []bool{false, true} {
		l := newLab(t)
		other := netlab.New(t)
		l.daemon.onCreate = func(*endpoint.Endpoint) {
			l.ns.Remove(t)
			if !replaced {
				return
			}
			if err := os.Symlink(other.Path(), l.ns.Path()); err != nil {
				t.Error(err)
			}
		}
		t.Cleanup(func() { _ = os.Remove(l.ns.Path()) })
		l.fails(l.add(), 4, "CNI_NETNS", "removed while the ADD was at work")
		l.unchanged()
		if n := l.daemon.count(); n != 0 {
			t.Errorf("replaced %v: mknetd still has %d endpoints", replaced, n)
		}
		l.ok(invocation{verb: "DEL", netns: "/run/netns/gone"})
	}
}

// mk-cni takes the ADD back if the answer is about another endpoint.
func TestMismatchingAnswersAreRolledBack(t *testing.T) {
	for name, change := range map[string]func(*endpoint.Endpoint){
		"other network":        func(ep *endpoint.Endpoint) { ep.Network = "other" },
		"other container":      func(ep *endpoint.Endpoint) { ep.ContainerID = "c2" },
		"other interface":      func(ep *endpoint.Endpoint) { ep.IfName = "eth1" },
		"not ready":            func(ep *endpoint.Endpoint) { ep.State = endpoint.Allocating },
		"no state":             func(ep *endpoint.Endpoint) { ep.State = "" },
		"no address":           func(ep *endpoint.Endpoint) { ep.Address = netip.Addr{} },
		"no generation at all": func(ep *endpoint.Endpoint) { ep.Generation = endpoint.Generation{} },
	} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t)
			l.daemon.onCreate = change
			in := l.add()
			in.members = `"mtu":1400,"dns":{"nameservers":["1.1.1.1"]},"runtimeConfig":{"ips":["172.30.0.2"],"bandwidth":{"egressRate":1000,"egressBurst":10}}`
			e := l.fails(in, CodeBadReply, "same release")
			if !strings.Contains(e.Msg, "mknet/c1/eth0") && !strings.Contains(e.Msg, "POST /v1/endpoints") {
				t.Errorf("error does not say what: %s", e.Msg)
			}
			l.unchanged()
		})
	}
}

// If an answer names another attachment's endpoint, the rollback does not delete that one.
func TestRollbackNeverDeletesAnothersEndpoint(t *testing.T) {
	l := newLab(t)
	other := endpoint.Attachment{Network: "mknet", ContainerID: "innocent", IfName: "eth0"}
	g := l.daemon.put(other)
	l.daemon.onCreate = func(ep *endpoint.Endpoint) { ep.Generation, ep.Attachment = g, other }
	l.fails(l.add(), CodeBadReply)
	if _, err := l.daemon.answerGet(g); err != nil {
		t.Error("the innocent endpoint is gone")
	}
}

func TestUnreadableAnswersAreRolledBack(t *testing.T) {
	for name, body := range map[string]string{"garbage": "hello", "empty object": "{}", "cut": `{"generation":"`, "list": "[]"} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t)
			l.daemon.raw["POST /v1/endpoints"] = body
			l.fails(l.add(), CodeBadReply, "unexpected answer")
			l.unchanged()
		})
	}
}

func TestFailedRollbackIsReported(t *testing.T) {
	l := newLab(t)
	l.daemon.onCreate = func(ep *endpoint.Endpoint) { ep.State = "" }
	l.daemon.fail["POST /v1/delete"] = api.Errorf(api.Internal, "store is broken")
	l.fails(l.add(), CodeBadReply, `state ""`, "store is broken", "roll back")
}

func TestRollbackThatCannotReachMknetdIsQueued(t *testing.T) {
	l := newLab(t)
	l.daemon.hang["POST /v1/delete"] = true
	l.rollbackIsQueued()
}

// rollbackIsQueued runs an ADD with an unfit answer and looks for the DEL in the queue.
func (l *lab) rollbackIsQueued() {
	l.t.Helper()
	var g endpoint.Generation
	l.daemon.onCreate = func(ep *endpoint.Endpoint) { g = ep.Generation; ep.State = "" }
	l.fails(l.add(), CodeBadReply, `state ""`)
	if q := queued(l.t); len(q) != 1 || q[0].Generation != g || q[0].Attachment != l.att() {
		l.t.Errorf("queue %+v, want the generation %s", q, g)
	}
}

// The runtime sends no DEL after a failed ADD, so mk-cni queues its own.
func TestRollbackThatIsRefusedForNowIsQueued(t *testing.T) {
	for _, refusal := range []*api.Error{
		api.Errorf(api.Unavailable, "no file descriptor left"),
		api.Retryablef(api.ResourceExhausted, "too many connections"),
	} {
		t.Run(string(refusal.Code), func(t *testing.T) {
			l := newLab(t)
			l.daemon.fail["POST /v1/delete"] = refusal
			l.rollbackIsQueued()
		})
	}
}

// The same if the runtime does not read the result.
func TestUnreadResultIsRolledBackLater(t *testing.T) {
	l := newLab(t)
	l.daemon.fail["POST /v1/delete"] = api.Retryablef(api.ResourceExhausted, "too many connections")
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	_ = r.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	cmd := l.command(ctx, l.add())
	cmd.Stdout = w
	if err := cmd.Run(); err == nil {
		t.Error("exit code 0 although the result was not read")
	}
	_ = w.Close()
	if q := queued(t); len(q) != 1 || q[0].Generation.IsZero() || q[0].Attachment != l.att() {
		t.Errorf("queue %+v, want the generation that was made", q)
	}
}

// mk-cni refuses an ADD before it makes anything if the cache is not usable.
func TestUnsafeCacheRefusesTheAdd(t *testing.T) {
	for name, spoil := range map[string]func(t *testing.T, path string) error{
		"symbolic link": func(t *testing.T, path string) error { return os.Symlink(t.TempDir(), path) },
		"open to others": func(_ *testing.T, path string) error {
			if err := os.Mkdir(path, 0o755); err != nil {
				return err
			}
			return os.Chmod(path, 0o755)
		},
		"of another user": func(_ *testing.T, path string) error {
			if err := os.Mkdir(path, 0o700); err != nil {
				return err
			}
			return os.Chown(path, 12345, 12345)
		},
		"a file": func(_ *testing.T, path string) error { return os.WriteFile(path, nil, 0o600) },
	} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t)
			if err := spoil(t, l.cache); err != nil {
				t.Fatal(err)
			}
			l.fails(l.add(), 5, l.cache)
			if calls := l.daemon.called(); len(calls) != 0 {
				t.Errorf("called %v", calls)
			}
		})
	}
}

// A generation that cannot be cached is rolled back.
func TestUncacheableAddIsRolledBack(t *testing.T) {
	t.Run("disk full", func(t *testing.T) {
		l := newLab(t)
		mount := t.TempDir()
		if err := unix.Mount("tmpfs", mount, "tmpfs", 0, "size=64k,mode=0700"); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = unix.Unmount(mount, unix.MNT_DETACH) })
		l.cache = filepath.Join(mount, "cache")
		l.daemon.onCreate = func(*endpoint.Endpoint) {
			fill := make([]byte, 1<<20)
			_ = os.WriteFile(filepath.Join(mount, "fill"), fill, 0o600) // fill the disk
		}
		l.fails(l.add(), 5, "no space left", "mknet/c1/eth0")
		if n := l.daemon.count(); n != 0 {
			t.Errorf("%d endpoints are left", n)
		}
	})
	t.Run("deleted meanwhile", func(t *testing.T) {
		l := newLab(t)
		l.daemon.onCreate = func(*endpoint.Endpoint) {
			store, err := cache.Open(l.cache, false)
			if err != nil {
				t.Error(err)
				return
			}
			defer store.Close()
			if err := store.Remove(l.att()); err != nil {
				t.Error(err)
			}
		}
		l.fails(l.add(), 11, "meanwhile")
		l.unchanged()
	})
}

// Of several ADDs of one attachment at once the first wins.
func TestSeveralADDsAtOnce(t *testing.T) {
	l := newLab(t)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var won atomic.Int32
	var wg sync.WaitGroup
	for range 8 {
		cmd := l.command(ctx, l.add())
		wg.Go(func() {
			if cmd.Run() == nil {
				won.Add(1)
			}
		})
	}
	wg.Wait()
	if won.Load() != 1 || l.daemon.count() != 1 || len(l.cacheFiles()) != 1 {
		t.Errorf("%d ADDs succeeded; %d endpoints, cache %v; want one of each", won.Load(), l.daemon.count(), l.cacheFiles())
	}
}

// If the caller does not read the result, the ADD is rolled back.
func TestUnreadResultIsRolledBack(t *testing.T) {
	l := newLab(t)
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	_ = r.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	cmd := l.command(ctx, l.add())
	cmd.Stdout = w
	if err := cmd.Run(); err == nil {
		t.Error("exit code 0 although the result was not read")
	}
	_ = w.Close()
	l.unchanged()
}

func TestHungDaemonIsAnsweredBeforeTheCallerGivesUp(t *testing.T) {
	l := newLab(t)
	l.daemon.hang["POST /v1/endpoints"] = true
	in := l.add()
	ctx, cancel := context.WithTimeout(context.Background(), 5*AddBudget) // the machine may be busy
	defer cancel()
	if out, err := l.command(ctx, in).Output(); err == nil || !strings.Contains(string(out), `"code": 11`) {
		t.Errorf("%v, %s; want code 11", err, out)
	}
	// mknetd may have made the endpoint, so both DELs name the attachment.
	if q := queued(t); len(q) != 1 || !q[0].Generation.IsZero() || q[0].Attachment != l.att() {
		t.Errorf("queue %+v, want one of unknown generation", q)
	}
	l.daemon.put(l.att())
	l.daemon.called()
	l.ok(invocation{verb: "DEL"})
	if n := l.daemon.count(); n != 0 {
		t.Errorf("%d endpoints are left", n)
	}
}

func TestUnreachableDaemonChangesNothingOnAdd(t *testing.T) {
	l := newLab(t)
	l.daemon.socket = "/nonexistent/mknetd.sock"
	l.fails(l.add(), 11, "/nonexistent/mknetd.sock", "does not run")
	l.unchanged()
}
