package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	specapi "mknet/spec/api"
	"mknet/spec/endpoint"
)

// crowd returns a full node after some seconds. Endpoint i sends i kB in a second.
func crowd(seconds int) specapi.ActivityList {
	list := specapi.ActivityList{Time: time.Unix(int64(seconds), 0)}
	for i := range 4096 {
		list.Endpoints = append(list.Endpoints, specapi.Activity{
			Generation: endpoint.Generation{1, byte(i >> 8), byte(i)}, Attachment: endpoint.Attachment{Network: "n", ContainerID: fmt.Sprint("c", i), IfName: "eth0"},
			Pod: endpoint.Pod{Namespace: "a-long-namespace", Name: fmt.Sprint("worker-", i)}, Mode: endpoint.Veth, CreatedAt: time.Unix(0, 0),
			Traffic: &specapi.Traffic{SentBytes: uint64(seconds * i * 1000)},
		})
	}
	return list
}

var activityCalls atomic.Int32

func (d *fakeDaemon) Activity(context.Context) (specapi.ActivityList, error) {
	return crowd(int(activityCalls.Add(1))), nil
}

func TestTopMarksAnOfflineChild(t *testing.T) {
	child := specapi.Activity{Mode: endpoint.Multikernel, Status: "READY", Shim: &specapi.CountersReply{
		Counters: specapi.Counters{RTTNanoseconds: 7e6},
		Offline:  specapi.Offline{Cause: "link"},
	}}
	view := top{live: true}
	view.update(specapi.ActivityList{Endpoints: []specapi.Activity{child}})
	if row := view.page("", 200, 10)[2]; !strings.HasSuffix(row, " - READY,offline") {
		t.Errorf("want no round trip and the mark, got %q", row)
	}
}

func TestTopAsksOnceForAPage(t *testing.T) {
	activityCalls.Store(0)
	flags := started(t, &fakeDaemon{})
	args := []string{"top", "--pages", "2", "--interval", "100ms", "--limit", "1"}
	_, out, errs := execute(t, Program{}, append(args, flags...)...)
	if activityCalls.Load() != 2 || strings.Count(out, "n/c4095/eth0") != 2 || strings.Count(out, " 4095000 ") != 2 || !strings.HasSuffix(out, "and 4095 more\n") {
		t.Errorf("%d calls gave\n%s%s", activityCalls.Load(), out, errs)
	}
}

func TestTopFitsEveryTerminal(t *testing.T) {
	view := top{order: "bytes", live: true}
	view.update(crowd(1))
	for _, view.order = range topOrders {
		for width := 1; width < 140; width++ {
			height := 1 + width%30
			lines := view.page("", width, height)
			if len(lines) != height {
				t.Fatalf("%d lines for a height of %d", len(lines), height)
			}
			for _, line := range lines {
				if len(line) > width {
					t.Fatalf("%q is wider than %d", line, width)
				}
			}
		}
	}
	view.order = "bytes"
	if got, want := strings.Join(view.page("", 40, 3)[1:], "\n"), "NAME           SENT   RECV  FLOWS DENIED\na-lon~r-4095   4.1M      0      -      -"; got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestTopAsJSONHasAllEndpointsAndTheirRates(t *testing.T) {
	flags := started(t, &fakeDaemon{})
	_, out, errs := execute(t, Program{}, append([]string{"top", "--pages", "1", "-o", "json"}, flags...)...)
	var page topData
	if err := json.Unmarshal([]byte(out), &page); err != nil || len(page.Endpoints) != 4096 {
		t.Fatalf("%d endpoints: %v %s", len(page.Endpoints), err, errs)
	}
	rates := page.Endpoints[0].PerSecond
	if _, recorded := rates["deniedFlows"]; recorded || rates["sentBytes"] != 4095000 {
		t.Errorf("the busiest has %v", rates)
	}
}
