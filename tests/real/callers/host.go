package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mknet/spec/api"
	"mknet/spec/client"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
)

// patience is how long a step may take on a busy machine.
const patience = 4 * time.Minute

// lists are the network lists for every caller.
var lists = map[string]string{
	"multikernel": `{"cniVersion":"1.0.0","cniVersions":["0.3.1","0.4.0","1.0.0","1.1.0"],"name":"mknet",
 "plugins":[{"type":"mk-cni","capabilities":{"dns":true,"bandwidth":true}},
            {"type":"portmap","capabilities":{"portMappings":true}}]}
`,
	"veth": `{"cniVersion":"1.0.0","cniVersions":["0.3.1","0.4.0","1.0.0","1.1.0"],"name":"mknet",
 "plugins":[{"type":"mk-cni","mode":"veth","capabilities":{"dns":true,"ips":true,"mac":true}},
            {"type":"portmap","capabilities":{"portMappings":true}},
            {"type":"bandwidth","ingressRate":100000000,"ingressBurst":10000000},
            {"type":"tuning","sysctl":{"net.core.somaxconn":"500"}},
            {"type":"firewall"}]}
`,
}

// session is the run of one caller in the private host.
type session struct {
	bin, mode string
	dir       string // for this run
	plugins   string // CNI_PATH; every plugin in it is a link to this binary
	conf      string // folder with the list
	mounts    []string
	client    *client.Client // of mknetd
}

// serve runs the private host of one mode. It tests one caller for each request.
func serve(bin, mode string) int {
	s := session{bin: bin, mode: mode}
	daemon, err := s.begin()
	if err == nil {
		_, err = s.try(caller{name: "first", run: cnitool}) // makes the objects that stay, for example portmap's chains
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "callers:", err)
		return 1
	}
	netlab.Work(func(i int) (report, error) {
		fmt.Fprintf(os.Stderr, "callers: %s %s\n", callers[i].name, mode)
		before := s.state()
		log, err := s.try(callers[i])
		r := report{Caller: i, Mode: mode, Calls: log}
		if err != nil {
			r.Problems = append(r.Problems, err.Error())
		}
		r.Problems = append(r.Problems, s.left(before, callers[i])...)
		return r, nil
	})
	err = daemon.Stop()
	for _, pid := range processes() { // a caller has started the program and not ended it
		_ = unix.Kill(pid, unix.SIGKILL)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "callers: mknetd:", err)
		return 1
	}
	return 0
}

// begin makes an egress and the folders that callers need, and starts mknetd.
func (s *session) begin() (*process.Process, error) {
	if err := netlab.AddUplink(); err != nil {
		return nil, err
	}
	if err := emptyFolders("/opt", "/etc/containers", "/var/lib/containers", "/var/lib/containerd"); err != nil {
		return nil, err
	}
	var err error
	if s.client, err = client.New("unix:///run/mknetd.sock"); err != nil {
		return nil, err
	}
	return process.StartDaemon(filepath.Join(s.bin, "mknetd"), "/run", "pools: [{name: pods, prefix: 10.91.0.0/16}]")
}

// emptyFolders puts empty folders over folders of the machine.
func emptyFolders(dirs ...string) error {
	for _, dir := range dirs {
		if err := netlab.EmptyDirectory(dir, 0o755); err != nil {
			return err
		}
	}
	return nil
}

// try runs a caller with new folders, and returns its calls of mk-cni.
func (s session) try(c caller) ([]call, error) {
	s.dir = filepath.Join("/run/callers", c.name)
	s.plugins, s.conf = filepath.Join(s.dir, "bin"), filepath.Join(s.dir, "net.d")
	self, err := os.Executable()
	err = errors.Join(err, os.MkdirAll(s.plugins, 0o755), os.MkdirAll(s.conf, 0o755),
		os.WriteFile(s.list(), []byte(lists[s.mode]), 0o644), os.Symlink(s.bin, filepath.Join(s.plugins, ".real")))
	for _, name := range []string{"mk-cni", "portmap", "bandwidth", "tuning", "firewall", "loopback"} {
		err = errors.Join(err, os.Symlink(self, filepath.Join(s.plugins, name)))
	}
	if err == nil {
		err = c.run(&s)
	}
	for _, m := range s.mounts {
		_ = unix.Unmount(m, unix.MNT_DETACH)
	}
	log, e := calls(s.plugins)
	return log, errors.Join(err, e)
}

func (s *session) list() string { return filepath.Join(s.conf, "10-mk.conflist") }

// netns makes a namespace and returns its path.
func (s *session) netns(name string) (string, error) {
	return "/run/netns/" + name, netlab.MakeNamespace(name)
}

// command prepares a program with a caller's environment.
func (s *session) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(name, args...)
	cmd.Env, cmd.Dir = append(os.Environ(), "CNI_PATH="+s.plugins), "/"
	cmd.WaitDelay = 5 * time.Second // a container may keep the pipe open
	return cmd
}

// run runs one step of a caller. The error contains the output or the failed steps.
func (s *session) run(name string, args ...string) error { return s.finish(s.command(name, args...)) }

func (s *session) finish(cmd *exec.Cmd) error {
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	err := cmd.Start()
	if err == nil {
		late := time.AfterFunc(patience, func() { _ = cmd.Process.Kill() })
		err = cmd.Wait()
		late.Stop()
	}
	if err == nil || errors.Is(err, exec.ErrWaitDelay) {
		return nil
	}
	var failed []string
	for line := range strings.Lines(out.String()) {
		if strings.Contains(line, "\tfailed\t") {
			failed = append(failed, line)
		}
	}
	if failed == nil {
		failed = []string{out.String()}
	}
	return fmt.Errorf("%.200s: %w:\n%s", strings.Join(cmd.Args, " "), err, strings.Join(failed, ""))
}

// state returns everything that a caller could leave, one line each.
func (s *session) state() map[string]bool {
	all := map[string]bool{}
	for line := range netlab.Take() {
		if kind, _, _ := strings.Cut(line, ": "); kind != "descriptor" && kind != "file" { // callers make folders in /run
			all[line] = true
		}
	}
	for _, root := range []string{"/var/lib/cni", "/var/lib/mknet/deferred-del"} {
		_ = filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
			if err == nil && !e.IsDir() && e.Name() != "lock" {
				all["file: "+path] = true
			}
			return nil
		})
	}
	for _, pid := range processes() {
		name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
		all[fmt.Sprintf("process: %d %s", pid, name)] = true
	}
	endpoints, err := s.client.Endpoints(context.Background(), api.Filter{})
	if err != nil {
		all["endpoints: "+err.Error()] = true
	}
	for _, e := range endpoints {
		all[fmt.Sprintf("endpoint: %s %s %s", e.Generation.Short(), e.Attachment, e.State)] = true
	}
	return all
}

// left returns everything that is new since an earlier state. It waits a little, because
// kernel and daemons remove some objects in the background.
func (s *session) left(before map[string]bool, c caller) (left []string) {
	process.Until(20*time.Second, func() bool {
		left = nil
		for line := range s.state() {
			if !before[line] && !(c.spoilsCache && strings.Contains(line, "-A CNI-FORWARD ")) {
				left = append(left, "left behind: "+line)
			}
		}
		return len(left) == 0
	})
	return left
}

// processes returns the other processes of this private host, which share its mount
// namespace.
func processes() (all []int) {
	own, _ := os.Readlink("/proc/self/ns/mnt")
	namespaces, _ := filepath.Glob("/proc/[0-9]*/ns/mnt")
	for _, path := range namespaces {
		pid, _ := strconv.Atoi(strings.Split(path, "/")[2])
		if ns, err := os.Readlink(path); err == nil && ns == own && pid != os.Getpid() {
			all = append(all, pid)
		}
	}
	return all
}
