package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cilium/ebpf"
	"github.com/containernetworking/cni/libcni"
	types100 "github.com/containernetworking/cni/pkg/types/100"
	"golang.org/x/sys/unix"

	"mknet/tests/bench/report"
	"mknet/tests/bench/side"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
)

// kind is a way to connect pods.
type kind struct {
	name     string
	list     []map[string]any    // the CNI plugins; nil: only routes
	dual     bool                // pods have both families, and talk by IPv6
	bypasses bool                // mknetd has `podPath: direct`
	before   func() error        // before mknetd starts
	after    func(n *node) error // after the pods are added
}

// Kinds with goals.
const (
	kernel = "kernel" // veths and routes, no firewall at all
	mknet  = "mknet"
	child  = "child"
	tap    = "tap"
	ptp    = "ptp"

	kernel6, mknet6, ptp6 = "kernel-ipv6", "mknet-ipv6", "ptp-ipv6"

	older     = mknet + string(olderBuild) // the build in the folder -older
	unchecked = "tap-unchecked"            // without firewall and policy: what the wiring alone costs

	timedChild = "child-timed" // see timeIptables
)

const subnet, subnet6 = "10.88.0.0/16", "fd00:88::/64" // of all pods

var podList = []map[string]any{{"type": "mk-cni", "mode": "veth", "ipMasq": true}}

var podKinds = []kind{
	{name: "direct", after: join}, // one veth from pod to pod: the lowest possible cost
	{name: kernel},
	{name: mknet, list: podList},
	{name: besideRoutes, list: podList, before: addManyRoutes},
	{name: "mknet-direct", list: podList, bypasses: true},
	{name: listed, list: confinedPodList()},
	{name: listedTwin, list: confinedPodList()},
	{name: named, list: confinedPodList("example.org")},
	{name: kernel6, dual: true},
	{name: mknet6, list: podList, dual: true},
	{name: ptp6, dual: true, list: []map[string]any{{"type": "ptp", "ipMasq": true, "ipam": map[string]any{
		"type": "host-local", "ranges": [][]map[string]string{{{"subnet": subnet}}, {{"subnet": subnet6}}}, "routes": []map[string]string{{"dst": "0.0.0.0/0"}, {"dst": "::/0"}},
	}}}},
	{name: child, list: []map[string]any{{"type": "mk-cni"}}},
	{name: timedChild, list: []map[string]any{{"type": "mk-cni"}}},
	{name: tap, list: tapList},
	{name: unchecked, list: tapList, after: removeChecks},
	{name: ptp, list: reference("ptp", "iptables")[:1]},
	{name: "ptp-iptables", list: reference("ptp", "iptables")},
	{name: "ptp-nftables", list: reference("ptp", "nftables")},
	{name: "bridge-iptables", list: reference("bridge", "iptables")},
	{name: "bridge-nftables", list: reference("bridge", "nftables")},
}

// reference returns a plugin of containernetworking/plugins, and the plugins that container
// engines run after it. The firewall plugin supports only iptables.
func reference(name, backend string) []map[string]any {
	list := []map[string]any{
		{
			"type": name, "isGateway": name == "bridge", "ipMasq": true, "ipMasqBackend": backend,
			"ipam": map[string]any{"type": "host-local", "subnet": subnet, "routes": []any{map[string]any{"dst": "0.0.0.0/0"}}},
		},
		{"type": "portmap", "backend": backend, "capabilities": map[string]any{"portMappings": true}},
	}
	if backend == "iptables" {
		list = slices.Insert(list, 1, map[string]any{"type": "firewall"})
	}
	return list
}

// nodeCommand is the first argument of a node: a private host with pods of one kind.
const nodeCommand = "pods-host"

const nodeDir = "/run" // mk-cni looks for mknetd's socket there

type node struct {
	kind
	bin     string
	setting string           // a line of mknetd's configuration
	daemon  *process.Process // nil without mk-cni
	pods    []string         // addresses
	round   int

	earlierMap ebpf.MapID // the machine's newest before this node

	sockets  []io.Closer // see useNode
	workload string      // its namespace, see boot
	vmm      *process.Process
}

// nodeRequest asks for measurements. The first request starts the node.
type nodeRequest struct {
	Window   time.Duration
	Measures []string
	Policy   bool      // in the first request: call useNode
	State    string    // in the first request: call mountState
	FillBy   time.Time // zero: no limit
	FillTo   int       // add pods up to this number
}

func serveNode(args []string) int {
	all := append(policyKinds(), podKinds...)
	wanted := slices.IndexFunc(all, func(k kind) bool { return k.name == args[0] })
	n := &node{kind: all[wanted], bin: args[2], setting: args[3]}
	pods, _ := strconv.Atoi(args[1])
	netlab.Work(func(r nodeRequest) (report.Sample, error) {
		if n.pods == nil {
			return report.Sample{}, n.begin(pods, r)
		}
		s := report.Sample{}
		if r.FillTo > 0 {
			return s, n.fill(r.FillTo, r.FillBy, s)
		}
		n.round++
		for _, name := range r.Measures {
			if err := n.measure(name, r.Window, s); err != nil {
				return nil, fmt.Errorf("measure %s: %w", name, err)
			}
		}
		return s, nil
	})
	return 0
}

var internet = &netlab.Namespace{Name: "internet"}

func (n *node) begin(pods int, r nodeRequest) error {
	_, n.earlierMap = mapsKiB(0)
	if r.State != "" {
		if err := mountState(r.State); err != nil {
			return err
		}
	}
	if n.name == timedChild {
		if err := timeIptables(); err != nil {
			return err
		}
	}
	if err := errors.Join(os.MkdirAll(nodeDir, 0o700), netlab.AddUplink(), internet.Settle(), os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0o644)); err != nil {
		return err
	}
	pool := "prefix: " + subnet
	if n.dual {
		pool += `, prefix6: "` + subnet6 + `"`
		if err := errors.Join(netlab.AddUplink6(internet), os.WriteFile("/proc/sys/net/ipv6/conf/all/forwarding", []byte("1"), 0o644)); err != nil {
			return err
		}
	}
	if n.before != nil {
		if err := n.before(); err != nil {
			return err
		}
	}
	if n.list != nil && n.list[0]["type"] == "mk-cni" {
		var err error
		config := "pools: [{name: pods, " + pool + "}]\n" + n.setting
		if n.bypasses {
			config += "\npodPath: direct"
		}
		n.daemon, err = process.StartDaemon(filepath.Join(n.bin, "mknetd"), nodeDir, config)
		if err != nil {
			return err
		}
	}
	if r.Policy && n.daemon != nil {
		if err := n.useNode(); err != nil {
			return err
		}
	}
	n.pods = []string{}
	if err := n.fill(pods, time.Time{}, report.Sample{}); err != nil || n.after == nil {
		return err
	}
	return n.after(n)
}

// fill adds pods until the node has so many. It stops at the first error, and before time or
// memory runs out.
func (n *node) fill(pods int, by time.Time, s report.Sample) error {
	first, before := len(n.pods), n.spent()
	if pods == first {
		return nil
	}
	n.pods = append(n.pods, make([]string, pods-first)...)
	atOnce := 16
	if n.daemon == nil {
		atOnce = 2
	}
	add := func(i int) (err error) {
		defer func() {
			if err != nil {
				err = fmt.Errorf("endpoint %d: %w", i+1, err)
			}
		}()
		if !by.IsZero() && time.Now().After(by) {
			return errors.New("-fill-time is over")
		}
		if err := checkMemory(); err != nil {
			return err
		}
		name := fmt.Sprintf("p%d", i)
		if err = netlab.MakeNamespace(name); err != nil {
			return err
		}
		if n.list == nil {
			n.pods[i], err = addRouted(i, name, n.dual)
		} else {
			n.pods[i], err = n.add(name)
		}
		return err
	}
	// One pod comes alone, because two first ADDs of the plugin firewall both make its chains,
	// and one of them fails.
	if err := add(first); err != nil {
		return err
	}
	_, err := each(pods-first-1, atOnce, func(i int) error { return add(first + 1 + i) })
	s["add-cpu"] = (n.spent() - before) / float64(pods-first)
	return err
}

// each calls f for each number below count, atOnce of them in parallel, until one fails. It returns the
// milliseconds of each call.
func each(count, atOnce int, f func(i int) error) ([]float64, error) {
	took, errs := make([]float64, count), make([]error, count)
	places := make(chan struct{}, atOnce)
	var calls sync.WaitGroup
	var failed atomic.Bool
	for i := 0; i < count && !failed.Load(); i++ {
		places <- struct{}{}
		calls.Go(func() {
			if took[i], errs[i] = timed(func() error { return f(i) }); errs[i] != nil {
				failed.Store(true)
			}
			<-places
		})
	}
	calls.Wait()
	return took, cmp.Or(errs...)
}

func timed(f func() error) (ms float64, _ error) {
	begin := time.Now()
	err := f()
	return float64(time.Since(begin).Microseconds()) / 1000, err
}

// network is the CNI network of the node, and the parameters of a pod.
func (n *node) network(pod string) (cni *libcni.CNIConfig, list *libcni.NetworkConfigList, rt *libcni.RuntimeConf, err error) {
	raw, err := json.Marshal(map[string]any{"cniVersion": "1.0.0", "name": "bench", "plugins": n.list})
	if err == nil {
		list, err = libcni.NetworkConfFromBytes(raw)
	}
	return libcni.NewCNIConfigWithCacheDir([]string{n.bin}, nodeDir+"/cni", nil), list, &libcni.RuntimeConf{ContainerID: pod, NetNS: "/run/netns/" + pod, IfName: "eth0"}, err
}

// add calls ADD for a pod and returns the address of the pod.
func (n *node) add(pod string, args ...[2]string) (string, error) {
	cni, list, rt, err := n.network(pod)
	if err != nil {
		return "", err
	}
	rt.Args = args
	r, err := cni.AddNetworkList(context.Background(), list, rt)
	if err != nil {
		return "", err
	}
	result, err := types100.GetResult(r)
	if err != nil || len(result.IPs) == 0 {
		return "", fmt.Errorf("ADD gave no address: %w", err)
	}
	return result.IPs[len(result.IPs)-1].Address.IP.String(), nil
}

func (n *node) del(pod string) error {
	cni, list, rt, err := n.network(pod)
	if err != nil {
		return err
	}
	return cni.DelNetworkList(context.Background(), list, rt)
}

// spent returns the processor time of all plugins and mknetd so far, in milliseconds.
func (n *node) spent() (ms float64) {
	var plugins unix.Rusage
	_ = unix.Getrusage(unix.RUSAGE_CHILDREN, &plugins) // it cannot fail with these arguments
	if n.daemon != nil {
		daemon, _ := processorTime(n.daemon) // if it has ended, the next call fails
		ms = float64(daemon.Microseconds()) / 1000
	}
	return ms + float64(plugins.Utime.Nano()+plugins.Stime.Nano())/1e6
}

func (n *node) singleCalls(_ time.Duration, s report.Sample) error { return n.calls(7, 1, s) }

// parallelCalls measures 16 ADDs at a time.
func (n *node) parallelCalls(_ time.Duration, s report.Sample) error {
	together := 64
	if n.name == ptp && len(n.pods) > fewOthers {
		together = 16 // beside 500 pods, ptp makes about one ADD a second
	}
	return n.calls(together, 16, s)
}

func (n *node) calls(pods, atOnce int, s report.Sample) error {
	if err := internet.Settle(); err != nil {
		return err
	}
	for _, step := range []struct {
		verb string // empty: not measured
		call func(pod string) error
	}{
		{"", netlab.MakeNamespace},
		{"add", func(pod string) error { _, err := n.add(pod); return err }},
		{"del", n.del},
		{"", netlab.RemoveNamespace},
	} {
		before, daemon, begin := n.spent(), ownTime(n.daemon), time.Now()
		took, err := each(pods, atOnce, func(i int) error { return step.call(fmt.Sprintf("n%d", i)) })
		switch {
		case err != nil:
			return err
		case atOnce == 1 && step.verb != "":
			s[step.verb], s[step.verb+"-max"], s[step.verb+"-cpu"] = report.Median(took), slices.Max(took), (n.spent()-before)/float64(pods)
			s[step.verb+"-daemon"] = 1000 * (ownTime(n.daemon) - daemon).Seconds() / float64(pods)
		case step.verb == "add":
			s["at-once"] = float64(pods) / time.Since(begin).Seconds()
		}
	}
	return nil
}

// ip runs ip(8) for each line.
func ip(lines ...string) (err error) {
	for _, line := range lines {
		_, e := netlab.Try("ip", strings.Fields(line)...)
		err = errors.Join(err, e)
	}
	return err
}

// addRouted makes a pod without CNI: a veth, an address, and a route in each direction.
func addRouted(i int, name string, ipv6 bool) (string, error) {
	gateway, addr, flag, host := "10.88.0.1", fmt.Sprintf("10.88.%d.%d", (i+2)>>8, (i+2)&255), "", "h"+name
	if ipv6 {
		gateway, addr, flag = "fd00:88::1", fmt.Sprintf("fd00:88::%x", i+2), " nodad"
	}
	return addr, ip(
		"link add "+host+" type veth peer name eth0 netns "+name,
		"addr add "+gateway+" dev "+host+flag,
		"link set "+host+" up",
		"route add "+addr+" dev "+host,
		"-n "+name+" addr add "+addr+" dev eth0"+flag,
		"-n "+name+" link set eth0 up",
		"-n "+name+" route add "+gateway+" dev eth0",
		"-n "+name+" route add default via "+gateway)
}

// join connects the first two pods by a veth.
func join(n *node) error {
	return ip("link add direct netns p0 type veth peer name direct netns p1",
		"-n p0 link set direct up", "-n p0 route add "+n.pods[1]+"/32 dev direct",
		"-n p1 link set direct up", "-n p1 route add "+n.pods[0]+"/32 dev direct")
}

// newFlows is the number of flows in one measurement. Every firewall remembers them for 30
// to 120 s, and mknetd has a limit of 8,192 for each pod.
const newFlows = 4_000

// measure measures the traffic between the first two pods, or ADD and DEL.
func (n *node) measure(name string, window time.Duration, s report.Sample) error {
	if measure := nodeMeasures[name]; measure != nil {
		return measure(n, window, s)
	}
	port := 20_000 + n.round // a new port for each round, so that every flow is new
	lines := map[string][2]string{
		"rr":  {"tcp -listen -as echo", "tcp -as ask -for " + window.String()},
		"tcp": {"tcp -listen -as sink -for " + window.String(), "tcp -as source -for " + window.String()},
		"udp": {"receive", "send -for " + window.String()},
		"new": {fmt.Sprintf("receive -port %d", port), fmt.Sprintf("flows -port %d -flows %d", port, newFlows)},
	}[name]
	r, err := side.Pair(inPod(1, lines[0]+" -to "+n.pods[1]), inPod(0, lines[1]+" -to "+n.pods[1]))
	if err != nil {
		return err
	}
	switch name {
	case "rr":
		s["rr"], s["rr-cpu"] = float64(r.Count)/window.Seconds(), 1e6*r.CPUSeconds/float64(max(r.Count, 1))
	case "tcp":
		s["tcp"], s["tcp-cpu"] = r.BitsPerSecond/1e9, r.CPUSeconds/max(r.Bits/1e9, 1e-9)
	case "udp":
		s["udp"], s["udp-cpu"] = r.PerSecond, 1e6*r.CPUSeconds/float64(max(r.Count, 1))
	case "new":
		if r.Count < newFlows*9/10 {
			return fmt.Errorf("%d of %d datagrams arrived", r.Count, newFlows)
		}
		s["new-cpu"] = 1e6 * r.CPUSeconds / newFlows
	}
	return nil
}

func inPod(pod int, line string) *exec.Cmd { return pinned(fmt.Sprintf("p%d", pod), line) }
