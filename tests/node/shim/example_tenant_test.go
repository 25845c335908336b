package shim

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
)

func TestExamplesServeATenant(t *testing.T) {
	n := installedNode(t)
	listed := netlab.ServeTCP(t, n.Internet, netlab.At(netlab.InternetAddr, 7001))
	unlisted := netlab.ServeTCP(t, n.Internet, netlab.At(netlab.InternetAddr, 7002))
	port := netlab.At(netlab.HostAddr, 8080)
	for _, program := range []string{shellExample, buildGo(t, goExample)} {
		e := newExample(t, n, program)
		netlab.ServeTCP(t, e.child, ":80")
		e.flags = []string{"--allow=" + listed, "--publish=0.0.0.0:8080:80", "--bandwidth=10mbit", "--wake"}
		e.start(t)
		serves := func() bool { return e.shimPID(t) != 0 && !netlab.Closed(n.Internet, port) }
		isPaused := func() bool {
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", e.launchers()[0]))
			return strings.Contains(string(status), "State:\tT")
		}
		e.waitUntil(t, "the port", serves)
		netlab.MustConnect(t, e.child, listed)
		netlab.MustNotConnect(t, e.child, unlisted)
		if limit := n.List(t)[0].Bandwidth; limit == nil || limit.EgressRate != 10e6 {
			t.Errorf("%s: the limit is %v", program, limit)
		}

		e.Signal(syscall.SIGUSR1)
		e.waitUntil(t, "a parked child", func() bool { return n.List(t)[0].Parked && isPaused() })
		e.Signal(syscall.SIGUSR2)
		e.waitUntil(t, "the resumed child", func() bool { return !isPaused() })
		e.waitUntil(t, "the resumed port", serves)

		e.Signal(syscall.SIGUSR1)
		e.waitUntil(t, "a parked child", isPaused)
		n.Stop(t)
		n.Start(t)
		netlab.MustConnect(t, n.Internet, port) // it wakes the child

		e.Signal(syscall.SIGUSR1)
		e.waitUntil(t, "a parked child", isPaused)
		e.mustStop(t)
		_, rest, _ := strings.Cut(e.read("log"), "usage: ")
		var usage api.Traffic
		netlab.Must(t, json.NewDecoder(strings.NewReader(rest)).Decode(&usage))
		if usage.SentBytes == 0 || usage.ReceivedBytes == 0 {
			t.Errorf("%s: the usage is %+v", program, usage)
		}

		for _, flag := range []string{"--publish=0", "--bandwidth=fast", "--bandwidth=", `--allow=a"b`, "--alow=x"} {
			e = newExample(t, n, program)
			e.flags = []string{flag}
			e.start(t)
			e.waitUntil(t, "the refusal of "+flag, e.Ended)
			if e.ProcessState.Success() || e.read("boots") != "" {
				t.Errorf("%s has taken %s", program, flag)
			}
			e.mustHaveLeftNothing(t)
		}
	}
}
