package netlab

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"mknet/tests/lab/suite"
)

// choose returns the tests to run in separate hosts. It returns none if all must share one
// host: for a measurement, a subtest, or an unknown flag.
func choose() []string {
	run, skip, shared := ".", "$^", false
	flag.Visit(func(f *flag.Flag) {
		switch f.Name {
		case "test.run":
			run = f.Value.String()
		case "test.skip":
			skip = f.Value.String()
		case "test.v", "test.count", "test.cpu", "test.parallel", "test.timeout",
			"test.fullpath", "test.paniconexit0", "test.testlogfile":
		default:
			shared = shared || strings.HasPrefix(f.Name, "test.")
		}
	})
	skipped, err := regexp.Compile(skip)
	if shared || err != nil || strings.Contains(run+skip, "/") {
		return nil
	}
	list, err := exec.Command("/proc/self/exe", "-test.list="+run).Output()
	if err != nil {
		return nil // the run itself reports the fault
	}
	return slices.DeleteFunc(strings.Fields(string(list)), func(name string) bool {
		return strings.HasPrefix(name, "Benchmark") || skipped.MatchString(name)
	})
}

// spread runs each test in a new private host, several in parallel (`go test -parallel`).
// It returns the exit status. The timeout holds for each test. If one exceeds it, no further test starts, because the
// same bug could hang them all.
func spread(tests []string) int {
	queue := make(chan string, len(tests))
	for _, test := range tests {
		queue <- test
	}
	close(queue)

	timeout := testFlag[time.Duration]("test.timeout")
	status, verdict := 0, "PASS"
	var printing sync.Mutex
	var hosts sync.WaitGroup
	for range testFlag[int]("test.parallel") {
		hosts.Go(func() {
			for test := range queue {
				start := time.Now()
				// Its -run is not the user's.
				out, cpu, ok := runAlone(test, timeout, suite.Variable+"="+suite.Selected())
				printing.Lock() // do not mix the output of tests
				_, _ = os.Stdout.Write(out)
				if testing.Verbose() {
					fmt.Printf(suite.CPUFormat, test, cpu.Seconds())
				}
				if !ok {
					status, verdict = 1, "FAIL"
				}
				if !ok && timeout > 0 && time.Since(start) >= timeout {
					for waiting := range queue {
						fmt.Printf("netlab: %s did not run, because %s hung\n", waiting, test)
					}
				}
				printing.Unlock()
			}
		})
	}
	hosts.Wait()
	if flag.Lookup("test.v").Value.String() == "test2json" {
		verdict = "\x16" + verdict // the testing package marks its lines like this
	}
	fmt.Println(verdict)
	return status
}

func testFlag[T any](name string) T { return flag.Lookup(name).Value.(flag.Getter).Get().(T) }

// lastLine is the last line of a run of the testing package.
var lastLine = regexp.MustCompile(`(^|\n)\x16?(PASS|FAIL)\n$`)

// RunAlone runs one test of this binary in a new private host, with additional variables.
// It does so whatever the test's markers say, and returns the output and whether the test passed.
func RunAlone(test string, timeout time.Duration, env ...string) ([]byte, bool) {
	text, _, ok := runAlone(test, timeout, env...)
	return text, ok
}

// runAlone also returns the CPU time of the test, and of the programs that it has waited for.
func runAlone(test string, timeout time.Duration, env ...string) (text []byte, cpu time.Duration, ok bool) {
	own := []string{"-test.run=^" + test + "$", "-test.skip=", "-test.timeout=" + timeout.String(), "-test.testlogfile="}
	args := slices.Concat(os.Args[1:len(os.Args)-flag.NArg()], own, flag.Args())
	cmd := privateHost(args)
	cmd.Env = slices.Concat(cmd.Env, []string{suite.Variable + "="}, env)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	cmd.WaitDelay = 10 * time.Second // if the test has left a process
	err := cmd.Run()
	if state := cmd.ProcessState; state != nil {
		cpu = state.UserTime() + state.SystemTime()
	}
	text = out.Bytes()
	if end := lastLine.FindIndex(text); end != nil {
		text = text[:end[0]]
	} else if err != nil {
		text = fmt.Appendf(text, "\nnetlab: the private host of %s: %v", test, err)
	}
	if len(text) > 0 {
		text = append(text, '\n')
	}
	return text, cpu, err == nil
}
