package engine

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
)

var (
	firstBoot    = endpoint.Sandbox{ID: "s", Generation: "g1"}
	secondBoot   = endpoint.Sandbox{ID: "s", Generation: "g2"}
	otherSandbox = endpoint.Sandbox{ID: "other", Generation: "g1"}

	remoteCaller endpoint.Process // mknetd cannot see its process
)

// subject is an endpoint that a test binds and deletes.
type subject struct {
	t  *testing.T
	e  *Engine
	ep endpoint.Endpoint // as it was made
	ns *netlab.Namespace
}

// recordedChild returns a child without kernel objects, in an engine of its own. It needs no privileges.
func recordedChild(t *testing.T, ep endpoint.Endpoint) subject {
	st := emptyStore(t)
	e, err := New(Config{}, quiet, Deps{Records: st, Links: links.New(), Repairs: emptyQueue(t, st, 0)})
	netlab.Must(t, err)
	t.Cleanup(e.Close)
	return subject{t: t, e: e, ep: addRecord(t, st, ep)}
}

// addChild adds a real child to a namespace, until the end of the test.
func addChild(t *testing.T, e *Engine, ns *netlab.Namespace, ifName string) subject {
	t.Helper()
	name := endpoint.Attachment{Network: "n", ContainerID: ns.Name, IfName: ifName}
	ep, err := e.Create(t.Context(), api.CreateRequest{Attachment: name, NetnsPath: ns.Path()}, nil, remoteCaller)
	netlab.Must(t, err)
	s := subject{t, e, ep, ns}
	t.Cleanup(func() {
		if left, err := e.store.Get(ep.Generation); err == nil {
			netlab.Must(t, e.removeLocked(s.ctx(), left, remoteCaller, ""))
		}
	})
	return s
}

// onOneEngine gives each test a new child.
func onOneEngine(t *testing.T, tests map[string]func(*testing.T, subject)) {
	e := kernelEngine(t, func(_, _ string) {})
	for name, test := range tests {
		e.cfg.ShimGrace = time.Hour
		t.Run(name, func(t *testing.T) { test(t, addChild(t, e, netlab.New(t), "eth0")) })
	}
}

// ctx limits a call, so that a leaked lock fails the test.
func (s subject) ctx() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	s.t.Cleanup(cancel)
	return ctx
}

func (s subject) selector() api.Selector { return api.Selector{Generation: s.ep.Generation} }

func (s subject) bind(sandbox endpoint.Sandbox, by endpoint.Process) (api.BindReply, error) {
	return s.e.Bind(s.ctx(), api.BindRequest{Selector: s.selector(), Sandbox: sandbox}, nil, by)
}

func (s subject) nonce(sandbox endpoint.Sandbox) string {
	s.t.Helper()
	reply, err := s.bind(sandbox, remoteCaller)
	netlab.Must(s.t, err)
	return reply.Nonce
}

func (s subject) attach(sandbox endpoint.Sandbox, nonce string, by endpoint.Process) ([]*os.File, error) {
	req := api.AttachRequest{Sandbox: sandbox, Nonce: nonce, Queues: 1}
	_, queues, err := s.e.Attach(s.ctx(), s.ep.Generation, req, by)
	for _, queue := range queues {
		s.t.Cleanup(func() { queue.Close() })
	}
	return queues, err
}

// join does BIND and ATTACH for firstBoot, and returns the TUN's queue.
func (s subject) join(by endpoint.Process) *os.File {
	s.t.Helper()
	queues, err := s.attach(firstBoot, s.nonce(firstBoot), by)
	if err != nil || len(queues) != 1 {
		s.t.Fatalf("ATTACH gives %d queues: %v", len(queues), err)
	}
	return queues[0]
}

func (s subject) unbind(sandbox endpoint.Sandbox, by endpoint.Process) error {
	return s.e.Unbind(s.ctx(), s.ep.Generation, api.UnbindRequest{Sandbox: sandbox}, by)
}

func (s subject) del(sel api.Selector) error {
	_, err := s.e.Delete(s.ctx(), api.DeleteRequest{Selector: sel}, nil, remoteCaller)
	return err
}

func (s subject) record() endpoint.Endpoint {
	s.t.Helper()
	ep, err := s.e.Get(s.ctx(), s.ep.Generation)
	netlab.Must(s.t, err)
	return ep
}

func (s subject) wantGone(when string, want bool) {
	s.t.Helper()
	_, err := s.e.Get(s.ctx(), s.ep.Generation)
	if gone := err != nil; gone != want || (gone && !s.e.links.LinkGone(s.ep)) {
		s.t.Fatalf("%s: record gone %t, link gone %t; want %t", when, gone, s.e.links.LinkGone(s.ep), want)
	}
}

// tunIndex returns the interface index, which tells a new TUN from the old one.
func (s subject) tunIndex() string {
	s.t.Helper()
	index, _, _ := strings.Cut(s.ns.Run(s.t, "ip", "-o", "link", "show", s.ep.IfName), ":")
	return index
}

func (s subject) wantNewTun(when string, want bool, step func()) {
	s.t.Helper()
	before := s.tunIndex()
	step()
	if isNew := s.tunIndex() != before; isNew != want {
		s.t.Errorf("%s: the TUN is new: %t, want %t", when, isNew, want)
	}
}

// loseNamespace removes the namespace, and waits until the kernel has deleted its links.
func (s subject) loseNamespace() {
	s.ns.Remove(s.t)
	netlab.Eventually(s.t, patience, func() error {
		if !s.e.links.LinkGone(s.ep) {
			return errors.New("the link outlives its namespace")
		}
		return nil
	})
}

func wantRefusal(t *testing.T, what string, err error, code api.Code, words string) {
	t.Helper()
	if api.CodeOf(err) != code || (err != nil && !strings.Contains(err.Error(), words)) {
		t.Errorf("%s: got %v, want the code %q and %q", what, err, code, words)
	}
}

// earlierProcess returns a process that has ended. p has its PID now.
func earlierProcess(p endpoint.Process) endpoint.Process {
	p.StartTime--
	return p
}

// carriedBy returns a child of firstBoot with a runtime of the line protocol.
func carriedBy(runtime endpoint.Process) endpoint.Endpoint {
	binding := endpoint.Binding{Sandbox: firstBoot, Runtime: &endpoint.Runtime{Process: &runtime}}
	return endpoint.Endpoint{Binding: &binding}
}

// hangingShim starts the real mk-shim, which blocks because it prints its help into a full pipe.
func hangingShim(t *testing.T) (*process.Process, endpoint.Process) {
	r, w, err := os.Pipe()
	netlab.Must(t, err)
	defer w.Close()
	t.Cleanup(func() { r.Close() })
	size, err := unix.FcntlInt(w.Fd(), unix.F_GETPIPE_SZ, 0)
	netlab.Must(t, err)
	_, err = w.Write(make([]byte, size))
	netlab.Must(t, err)
	cmd := exec.Command(netlab.Program(t, "mk-shim"), "--help")
	cmd.Stdout = w
	cmd.Stderr = w
	shim, err := process.Start("", cmd)
	netlab.Must(t, err)
	t.Cleanup(shim.Kill)
	proc, err := procfs.NewProc(cmd.Process.Pid)
	netlab.Must(t, err)
	stat, err := proc.Stat()
	netlab.Must(t, err)
	return shim, endpoint.Process{PID: proc.PID, StartTime: stat.Starttime}
}
