//go:build callers

package engines

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"syscall"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/real/callers/engines/walk"
)

var (
	walkSeed  = flag.Uint64("seed", 0, "of TestWalkWith...; 0 takes a fresh one")
	walkSteps = flag.Int("steps", 60, "of TestWalkWith...")
)

func TestShortWalkWithDocker(t *testing.T) { walkIsClean(t, walk.Short("docker")) }
func TestShortWalkWithPodman(t *testing.T) { walkIsClean(t, walk.Short("podman")) }

func TestWalkWithDocker(t *testing.T) { walkIsClean(t, walkOfFlags("docker")) }
func TestWalkWithPodman(t *testing.T) { walkIsClean(t, walkOfFlags("podman")) }

func walkOfFlags(engine string) walk.Plan {
	plan := walk.Plan{Engine: engine, Seed: *walkSeed, Steps: *walkSteps}
	if plan.Seed == 0 {
		plan.Seed = 1 + rand.Uint64N(1e9)
	}
	return plan
}

func walkIsClean(t *testing.T, plan walk.Plan) {
	replay := fmt.Sprintf("make docker ENGINE=%s MKNET_SEED=%d MKNET_STORIES=%d", plan.Engine, plan.Seed, plan.Steps)
	t.Log("to repeat this walk:", replay)
	h := newHost(t, plan.Engine)
	faults := walk.Play(t, h.forWalk(t), plan)
	for _, fault := range faults {
		t.Error(fault)
	}
	if len(faults) > 0 {
		t.Fatal("to repeat this walk:", replay)
	}
	// No engine tells mknetd of a container's removal, so its stored policy goes a little later.
	h.await(t, "echo left: $(ls "+h.Dir+"/state/containers).", "left: .")
	h.wantNothingLeft(t)
}

func (h *host) forWalk(t *testing.T) walk.Host {
	netlab.Must(t, os.WriteFile("/etc/docker/daemon.json", []byte("{}"), 0o644))
	return walk.Host{
		Node:  h.Node,
		Shell: h.try,
		Asked: h.asked,
		HangUp: func() {
			h.resolver.Signal(syscall.SIGHUP)
			if h.dockerd != nil {
				h.dockerd.Signal(syscall.SIGHUP)
			}
		},
		// The dockerd that ends must have the setting too.
		RestartDockerd: func(liveRestore bool) {
			h.sh(t, fmt.Sprintf(`echo '{"live-restore": %t}' >/etc/docker/daemon.json`, liveRestore))
			h.dockerd.Signal(syscall.SIGHUP)
			h.await(t, "docker info -f '{{.LiveRestoreEnabled}}'", fmt.Sprint(liveRestore))
			if h.dockerd.Stop() == nil { // otherwise the walk reports the crash
				h.startDockerd(t)
			}
		},
		EngineEnded: func() error {
			if h.dockerd == nil || !h.dockerd.Ended() {
				return nil
			}
			log, err := os.ReadFile(h.Dir + "/dockerd.log")
			netlab.Must(t, err)
			return fmt.Errorf("%s: %s", h.dockerd.ProcessState, regexp.MustCompile(`(?m)^panic: .*`).Find(log))
		},
	}
}
