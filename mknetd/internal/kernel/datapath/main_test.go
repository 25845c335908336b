package datapath

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/features"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	suite.Package("integration")
	netlab.Main(m)
}

// needBPF skips or fails the test if the machine has no BPF.
func needBPF(t testing.TB) {
	t.Helper()
	suite.Root(t)
	if err := features.HaveProgramType(ebpf.SchedCLS); err != nil {
		netlab.Missing(t, fmt.Errorf("TC programs: %w", err), "run as root on a kernel with CONFIG_BPF_SYSCALL and CONFIG_NET_CLS_ACT")
	}
}

// open opens a data path for the test, and purges it at the end.
func open(t testing.TB, cfg Config) *Datapath {
	t.Helper()
	needBPF(t)
	if cfg.Flows == 0 {
		cfg.Flows = 16384 // makes the map faster
	}
	if cfg.Dir == "" {
		cfg.Dir = DefaultMount + "/t" + fmt.Sprint(os.Getpid()) + strings.ReplaceAll(strings.ReplaceAll(t.Name(), "/", "-"), ".", "-")
	}
	d, err := Open(cfg)
	if err != nil {
		var verifier *ebpf.VerifierError
		if errors.As(err, &verifier) {
			t.Fatalf("%+v", verifier)
		}
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := d.Close(); err != nil {
			t.Error(err)
		}
		if _, err := Purge(cfg.Dir); err != nil {
			t.Error(err)
		}
	})
	if err := d.Activate(nil); err != nil {
		t.Fatal(err)
	}
	return d
}
