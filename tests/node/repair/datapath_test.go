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

// If mknetd cannot open the data path, its health says so, but endpoints still work. After the
// fault is gone, an audit opens the data path and attaches the programs.
func TestDataPathIsOpenedLater(t *testing.T) {
	n := node.Prepare(t, node.PodPools, "auditInterval: 1s")
	sum := sha256.Sum256([]byte(n.Dir + "/state"))
	pins := "/sys/fs/bpf/mknet-" + hex.EncodeToString(sum[:4])
	wrong := pins + "/maps/endpoints" // a folder in the place of a map's pin
	if err := os.MkdirAll(wrong, 0o700); err != nil {
		t.Fatal(err)
	}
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
	n.DoctorNames(t, "no eBPF data path", wrong)
	if _, err := n.CNI(t, node.Call{Verb: "STATUS", Config: map[string]any{"mode": "veth"}}); err != nil {
		t.Errorf("STATUS: %v", err)
	}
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
