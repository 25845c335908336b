package repair

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"os"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func endpointsPin(n *node.Node) string {
	sum := sha256.Sum256([]byte(n.Dir + "/state"))
	return "/sys/fs/bpf/mknet-" + hex.EncodeToString(sum[:4]) + "/maps/endpoints"
}

// breakDataPath puts a directory in the place of a map's pin, and returns its path.
func breakDataPath(t *testing.T, n *node.Node) string {
	wrong := endpointsPin(n)
	netlab.Must(t, os.MkdirAll(wrong, 0o700))
	return wrong
}

// readiness returns the answers of `mknetd ready` and of STATUS.
func readiness(t *testing.T, n *node.Node) (ready, status error) {
	_, ready = netlab.Try(n.Daemon, "ready", "--config", n.Config)
	_, status = n.CNI(t, node.Call{Verb: "STATUS", Config: map[string]any{"mode": "veth"}})
	return ready, status
}

func TestNoEndpointStartsWithoutDataPath(t *testing.T) {
	n := node.Prepare(t, node.PodPools, "auditInterval: 1s")
	wrong := breakDataPath(t, n)
	n.Start(t)
	ns := netlab.New(t)
	add := func(mode string) error {
		_, err := n.CNI(t, node.Call{
			Verb: "ADD", ContainerID: mode, Netns: ns.Path(), IfName: "eth0", Config: map[string]any{"mode": mode},
		})
		return err
	}
	ready, status := readiness(t, n)
	for name, err := range map[string]error{
		"ADD of a pod": add("veth"), "ADD of a child": add("multikernel"), "ADD of a micro-VM": add("tap"),
		"ready": ready, "STATUS": status,
	} {
		if err == nil || !strings.Contains(err.Error(), "ebpf: optional") {
			t.Errorf("%s: got %v, want a refusal that names the key", name, err)
		}
	}
	n.DoctorNames(t, "no eBPF data path", wrong, "ebpf: optional")

	netlab.Must(t, os.Remove(wrong))
	netlab.Eventually(t, node.Patience, func() error { return errors.Join(readiness(t, n)) })
	n.AddPod(t, "pod", ns)
	netlab.MustPing(t, ns, netlab.InternetAddr)
}

// With ebpf: optional, endpoints work without the data path. After the fault is gone, an audit opens the data path
// and attaches the programs. Until then the health blames no uplink for the missing fast path.
func TestDataPathIsOpenedLater(t *testing.T) {
	n := node.Prepare(t, node.PodPools, "auditInterval: 1s", "ebpf: optional", "fastPath: true")
	wrong := breakDataPath(t, n)
	n.Start(t)
	one, two := netlab.New(t), netlab.New(t)
	a, b := n.AddPod(t, "c1", one), n.AddPod(t, "c2", two)
	netlab.MustPing(t, one, b.Address.String())
	child := n.Add(t, "kernel", netlab.New(t), "eth0")
	netlab.MustPing(t, n.Boot(t, child, "boot-1").Namespace, netlab.InternetAddr)
	trouble := func() string {
		h, err := n.Client(t).Health(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range h.Causes {
			if c.Code == "no-data-path" {
				return c.Message
			}
		}
		return ""
	}
	if got := trouble(); !strings.Contains(got, wrong) {
		t.Errorf("health says %q, want it to name %s", got, wrong)
	}
	n.DoctorSilent(t)
	netlab.Must(t, errors.Join(readiness(t, n)))
	if err := os.Remove(wrong); err != nil {
		t.Fatal(err)
	}
	netlab.Eventually(t, node.Patience, func() error {
		if got := trouble(); got != "" {
			return errors.New(got)
		}
		return errors.Join(n.Check(t, a), n.Check(t, b), n.Check(t, child)) // they have their programs
	})
	netlab.MustPing(t, one, b.Address.String())
	n.AwaitRepair(t)
	n.DoctorSilent(t)
}

// The table of the earlier mknetd stays in the kernel, but its maps do not know the new pod.
func TestPodWithoutDataPathGetsNAT(t *testing.T) {
	n := node.New(t, node.PodPools, "auditInterval: 10h", "ebpf: optional")
	n.AddPod(t, "before", netlab.New(t))
	n.Stop(t)
	netlab.Must(t, os.Remove(endpointsPin(n)))
	wrong := breakDataPath(t, n)
	defer os.Remove(wrong)
	n.Start(t)
	ns := netlab.New(t)
	n.AddPod(t, "after", ns)
	netlab.MustPing(t, ns, netlab.InternetAddr)
}
