package lifecycle

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
)

// fileCall matches a line of strace -y: the call, and the path of its first descriptor.
var fileCall = regexp.MustCompile(`(?m)^\d+ +(write|fsync|fdatasync|renameat2?)\(\d+<([^>]*)>(?:, "[^"]*", \d+<[^>]*>, "([^"]*)")?`)

// A killed process leaves the page cache whole, so only the system calls show that a record survives a power failure.
func TestEachStateOfARecordIsSynced(t *testing.T) {
	n := node.New(t)
	netlab.Must(t, n.Del(t, n.Add(t, "c0", netlab.New(t), "eth0"))) // the first bill creates its file
	trace := n.Dir + "/calls"
	log := n.Dir + "/strace.log"
	cmd := exec.Command("strace", "-f", "-y", "-s", "0", "-o", trace, "-p", fmt.Sprint(n.DaemonPID()),
		"-e", "trace=write,fsync,fdatasync,/^renameat")
	strace, err := process.StartReady(log, cmd, func() error {
		_, err := netlab.Try("grep", "attached", log)
		return err
	})
	netlab.Must(t, err)
	defer strace.Kill()

	ep := n.Add(t, "c1", netlab.New(t), "eth0")
	netlab.Must(t, n.Del(t, ep))
	strace.Signal(syscall.SIGINT)
	<-strace.Done

	text, err := os.ReadFile(trace)
	netlab.Must(t, err)
	dir := n.Dir + "/state/endpoints"
	var calls []string
	for _, call := range fileCall.FindAllStringSubmatch(string(text), -1) {
		name := call[1]
		path := call[2]
		switch target := call[3]; {
		case target == ep.Generation.String()+".json":
			calls = append(calls, "rename")
		case path == n.Dir+"/state/bills.jsonl":
			calls = append(calls, name+" bill")
		case path == dir:
			calls = append(calls, name+" directory")
		case strings.HasPrefix(path, dir+"/"):
			calls = append(calls, name+" file")
		}
	}
	// ALLOCATING, READY and DELETING, and then the bill.
	want := strings.Repeat("write file, fsync file, rename, fsync directory, ", 3) + "write bill, fsync bill, "
	if got := strings.Join(calls, ", ") + ", "; got != want {
		t.Errorf("the calls for the record are\n%s\nwant\n%s", got, want)
	}
}
