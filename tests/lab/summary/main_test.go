package main

import (
	"strings"
	"testing"
)

func TestOnlyAWholeRunPasses(t *testing.T) {
	const passed = `{"Action":"pass","Package":"p","Test":"TestA"}`
	for events, want := range map[string]bool{
		passed: true,
		passed + `{"Action":"skip","Package":"without/tests"}`:         true,
		passed + `{"Action":"skip","Package":"p","Test":"TestB"}`:      false,
		passed + `{"Action":"skip","Package":"p","Test":"TestB/part"}`: false,
		passed + `{"Action":"fail","Package":"p"}`:                     false,
		"": false,
	} {
		var out strings.Builder
		got := summarize(strings.NewReader(events), &out, 7)
		if got != want || !strings.Contains(out.String(), "make test-slow sweep runs 7 more") {
			t.Errorf("%s: got %t, want %t, with:\n%s", events, got, want, &out)
		}
	}
}

func TestMessagesLeaveOutLogs(t *testing.T) {
	output := "=== RUN   TestX\n    x_test.go:82: the reason\n    node.go:155: /run/mknetd.log:\n        time=1 msg=call\n--- FAIL: TestX (1s)\n"
	if got, want := messages(output), "    x_test.go:82: the reason\n    node.go:155: /run/mknetd.log:\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
