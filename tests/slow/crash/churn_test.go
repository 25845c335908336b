package crash

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"mknet/internal/delqueue"
	"mknet/spec/api"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

const (
	lanes       = 8
	churnShort  = 4 * time.Second // of each part, in make integration
	warmUp      = time.Second
	killsEvery  = 150 * time.Millisecond // on average
	daemonShare = 3                      // kill mknetd less often, because its start takes seconds
)

// TestChurn does everything at once and kills programs at random: eight runtimes call ADD,
// CHECK, BIND and DEL and send traffic in both families, while mknetd, mk-cni, mk-shim and
// mk-agent get SIGKILL. No acknowledged change may be lost, and at the end nothing may be left.
//
// MKNET_STORIES multiplies its time. MKNET_SEED repeats the random choices of a run, but not its timing.
func TestChurn(t *testing.T) {
	suite.Slow(t)
	seed := uint64(time.Now().UnixNano())
	if s := os.Getenv("MKNET_SEED"); s != "" {
		var err error
		if seed, err = strconv.ParseUint(s, 10, 64); err != nil {
			t.Fatalf("MKNET_SEED: %v", err)
		}
	}
	each := time.Duration(suite.Stories(t, 1)) * churnShort
	t.Logf("MKNET_SEED=%d", seed)
	n := node.NewDual(t, "quarantine: 0s")
	c := newChurn(t, n, seed)

	// Measure an idle mknetd after a little work, to compare it with the one at the end.
	c.run(t, warmUp, nil)
	idle := c.measure(t)
	idle.goroutines = c.goroutines(t)
	n.Start(t)

	c.run(t, each, []string{"mknetd", "mk-cni", "mk-shim", "mk-agent"})
	t.Logf("with mknetd killed too: %s", c)

	// One mknetd lives until the end, and is measured.
	n.Stop(t)
	n.Start(t)
	c.run(t, warmUp, []string{"mk-cni", "mk-shim", "mk-agent"})
	before := c.measure(t)
	c.run(t, each, []string{"mk-cni", "mk-shim", "mk-agent"})
	after := c.measure(t)
	after.goroutines = c.goroutines(t)
	before.goroutines = idle.goroutines
	n.Start(t)
	t.Logf("in all: %s", c)
	t.Logf("mknetd before: %s; after: %s", before, after)
	after.hold(t, before)
	for _, err := range c.errs {
		t.Error(err)
	}
	n.CheckRecords(t)
	n.DoctorSilent(t)
}

// churn is the node with its runtimes.
type churn struct {
	n      *node.Node
	random *rand.Rand // chooses the victims
	lanes  []*lane
	stop   atomic.Bool
	// daemonDies is set while mknetd may be killed. It changes only between runs.
	daemonDies bool

	mu         sync.Mutex
	operations map[string]int
	refused    map[string]int // by verb and CNI code
	kills      map[string]int
	running    map[string][]*process // by program
	errs       []error
}

// process is a program that may be killed.
type process struct {
	*os.Process
	killed atomic.Bool
}

func newChurn(t *testing.T, n *node.Node, seed uint64) *churn {
	t.Helper()
	c := &churn{
		n: n, random: rand.New(rand.NewPCG(seed, 0)), operations: map[string]int{}, refused: map[string]int{}, kills: map[string]int{},
		running: map[string][]*process{},
	}
	n.Client(t) // make the client here, for all goroutines
	for i := range lanes {
		c.lanes = append(c.lanes, newLane(t, c, i, rand.New(rand.NewPCG(seed, uint64(i)+1))))
	}
	return c
}

// run lets all lanes work for a time while victims are killed. It returns when every
// lane has cleaned up.
func (c *churn) run(t *testing.T, length time.Duration, victims []string) {
	t.Helper()
	c.stop.Store(false)
	c.daemonDies = slices.Contains(victims, "mknetd")
	until := time.Now().Add(length)
	var work sync.WaitGroup
	for _, lane := range c.lanes {
		work.Go(func() {
			for !c.stop.Load() && c.healthy() {
				lane.cycle(t)
			}
		})
	}
	for c.healthy() && time.Now().Before(until) {
		time.Sleep(time.Duration(c.random.Int64N(int64(2 * killsEvery)))) // the time between kills
		c.killOne(t, victims)
	}
	c.stop.Store(true)
	work.Wait()
	c.settle(t)
}

// killOne kills one process of a random program.
func (c *churn) killOne(t *testing.T, victims []string) {
	t.Helper()
	if len(victims) == 0 {
		return
	}
	program := victims[c.random.IntN(len(victims))]
	if program == "mknetd" {
		if c.random.IntN(daemonShare) != 0 {
			return
		}
		c.n.Kill(t)
		c.note(c.kills, program)
		c.n.Start(t)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if all := c.running[program]; len(all) > 0 {
		p := all[c.random.IntN(len(all))]
		p.killed.Store(true)
		if p.Kill() == nil {
			c.kills[program]++
		}
	}
}

// settle waits until deferred DELs are done, and checks that nothing is left. The time does
// not matter on a slow machine, but their number must go down.
func (c *churn) settle(t *testing.T) {
	t.Helper()
	if !c.healthy() {
		return
	}
	for last, since := -1, time.Now(); ; time.Sleep(100 * time.Millisecond) {
		left, err := c.left(t)
		if err == nil && left == 0 {
			break
		}
		if err == nil && (last < 0 || left < last) {
			last, since = left, time.Now()
		}
		if time.Since(since) > node.Patience {
			t.Fatalf("%d deferred DELs and endpoints are left, as many as %s ago (last error: %v)", left, node.Patience, err)
		}
	}
	c.n.CheckRecords(t)
}

// left counts the deferred DELs and the endpoints.
func (c *churn) left(t *testing.T) (int, error) {
	t.Helper()
	q, err := delqueue.Open(c.n.DeferredDir, false)
	var items []delqueue.Item
	switch {
	case err == nil:
		items, err = q.List()
		q.Close()
	case errors.Is(err, fs.ErrNotExist):
		err = nil
	}
	ctx, cancel := context.WithTimeout(t.Context(), node.Patience)
	defer cancel()
	list, listErr := c.n.Client(t).Endpoints(ctx, api.Filter{})
	return len(items) + len(list), errors.Join(err, listErr)
}

// register allows to kill a process, until the returned function is called.
func (c *churn) register(program string, p *os.Process) (me *process, unregister func()) {
	me = &process{Process: p}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.running[program] = append(c.running[program], me)
	return me, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		for i, p := range c.running[program] {
			if p == me {
				c.running[program] = append(c.running[program][:i], c.running[program][i+1:]...)
				return
			}
		}
	}
}

func (c *churn) note(counts map[string]int, what string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	counts[what]++
}

// fail records an error and ends the churn.
func (c *churn) fail(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.errs = append(c.errs, fmt.Errorf(format, args...))
}

func (c *churn) healthy() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.errs) == 0
}

func (c *churn) total() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := 0
	for _, k := range c.operations {
		n += k
	}
	return int64(n)
}

func (c *churn) String() string {
	total := c.total()
	c.mu.Lock()
	defer c.mu.Unlock()
	return fmt.Sprintf("%d operations %v, killed %v, told to try again %v", total, c.operations, c.kills, c.refused)
}
