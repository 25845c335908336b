package flowlog

import (
	"bytes"
	"context"
	"encoding/json"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"mknet/mknetd/internal/kernel/datapath/flowring"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

func TestKilledAtEveryStep(t *testing.T) {
	for steps, done := 0, false; !done; steps++ {
		l, req := newLab(t, 3), &api.FlowRequest{}
		l.send(0, 10)
		first, _ := l.all(req)
		for i := range 300 {
			l.send(i%3, 1)
		}
		l.kernel.lost[0], l.kernel.lost[l.id(1)], l.kernel.steps = 7, 7, steps
		done = l.drainLocked() == nil && l.kernel.steps > 0
		l.restart()
		l.send(2, 5)
		rest, lost := l.all(req)
		if l.wantEachOnce(append(first, rest...)); lost != 7 {
			t.Fatalf("after %d steps: %d records are lost, want 7", steps, lost)
		}
	}
}

func TestKernelWithoutMemory(t *testing.T) {
	l := newLab(t, 1)
	l.send(0, 300)
	l.kernel.steps = 2
	if _, err := l.page(api.FlowRequest{}); err == nil {
		t.Error("the page hides the error")
	}
	if _, ok := l.Watch(&l.endpoints[0], ownRules); ok || l.Trouble() == nil {
		t.Error("Watch hides the error")
	}
	l.kernel.steps = -1
	l.Watch(&l.endpoints[0], ownRules)
	must(t, l.Trouble())
	flows, _ := l.all(&api.FlowRequest{})
	l.wantEachOnce(flows)
}

func TestFloodExpiresOnlyItsOwnRecords(t *testing.T) {
	const endpoints, flood, blocks = 4096, 30000, 4400
	l := newLab(t, endpoints)
	l.history.maxBlocks = blocks
	for i := range endpoints {
		l.send(i, 2)
	}
	slow := []*api.FlowRequest{{}, {Endpoint: "vm0"}}
	for _, req := range slow {
		l.all(req)
	}
	l.send(0, flood)
	for _, req := range slow {
		if flows, lost := l.all(req); lost == 0 || len(flows)+lost != flood || flows[len(flows)-1].SourcePort != l.sent {
			t.Errorf("reader of %q: %d records and %d lost, want %d together", req.Endpoint, len(flows), lost, flood)
		}
	}
	l.restart()
	flows, lost := l.all(&api.FlowRequest{})
	own, _ := l.all(&api.FlowRequest{Endpoint: "vm0"})
	if len(flows)-len(own) != 2*(endpoints-1) || len(flows)+lost != int(l.sent) || len(l.kernel.blocks) > blocks {
		t.Errorf("%d records, %d of the flood, %d lost, in %d blocks", len(flows), len(own), lost, len(l.kernel.blocks))
	}
}

func TestDeletedEndpointsAreLimited(t *testing.T) {
	l := newLab(t, keptDeleted+10)
	for i := range l.endpoints {
		l.send(i, 1)
		l.Unwatch(l.id(i), true)
	}
	l.endpoints = nil
	must(t, l.sweepLocked())
	must(t, l.sweepLocked())
	if len(l.kernel.lost) > 0 || len(l.legends) > 0 || len(l.history.logs) != keptDeleted {
		t.Errorf("%d shares, %d legends and %d logs are left", len(l.kernel.lost), len(l.legends), len(l.history.logs))
	}
	l.restart()
	if page, err := l.page(api.FlowRequest{Endpoint: "vm10"}); err != nil || len(page.Flows) != 1 || !page.Ended {
		t.Errorf("vm10: %+v, %v", page, err)
	}
	if flows, lost := l.all(&api.FlowRequest{}); len(flows) != keptDeleted || lost != 10 {
		t.Errorf("%d records and %d lost", len(flows), lost)
	}
}

func TestRecordNamesTheRuleOfItsTime(t *testing.T) {
	l := newLab(t, 1)
	l.send(0, 1)
	l.legend, _ = l.Watch(&l.endpoints[0], []policy.Rules{{Tier: policy.TierGroups, Direction: policy.Egress, List: []policy.Rule{{Policy: policy.OwnKey, Path: "new"}}}})
	l.send(0, 1)
	l.send(0, 1).Legend++
	flows, _ := l.all(&api.FlowRequest{})
	for i, want := range []string{"endpoint egress[0]", "endpoint new", "earlier SecurityGroup rule 0"} {
		if flows[i].Rule != want {
			t.Errorf("record %d has the rule %q, want %q", i, flows[i].Rule, want)
		}
	}
}

func TestRecordKeepsItsNamesIfTheRulesChange(t *testing.T) {
	for name, change := range map[string]func(*lab){
		"other rules": func(l *lab) { l.Watch(&l.endpoints[0], nil) },
		"no rules":    func(l *lab) { l.Unwatch(l.id(0), false) },
	} {
		l, listed := newLab(t, 1), []string{"example.net"}
		l.cfg.SharedNames = func(uint64, netip.Addr) []string { return listed }
		l.send(0, 1)
		change(l)
		listed = nil
		if flows, _ := l.all(&api.FlowRequest{}); len(flows) != 1 || len(flows[0].OtherNames) != 1 {
			t.Errorf("%s: got %+v, want one record with the other name", name, flows)
		}
	}
}

func TestFilters(t *testing.T) {
	l := newLab(t, 2)
	l.send(0, 1).UnixNano = 1
	l.send(0, 1).Flags = flowring.Ingress
	l.send(1, 1).Peer = netip.MustParseAddr("2001:db8::1")
	query := l.send(1, 1)
	query.Flags, query.Name = flowring.Denied|flowring.Query, []byte("a.example.org")
	l.kernel.lost[0], l.kernel.lost[l.id(1)] = 3, 3
	for req, want := range map[api.FlowRequest]int{
		{Endpoint: "10.0.0.1"}: 2, {Since: time.Unix(5, 0)}: 3, {Verdict: "deny"}: 1, {Direction: "ingress", Port: 2}: 1, {Port: 443}: 2,
		{Protocol: "6"}: 3, {Protocol: "DNS"}: 1, {Peer: netip.MustParsePrefix("2001:db8::/32")}: 1, {Name: "*.Example.org."}: 1, {Name: "example.org"}: 3,
	} {
		if flows, lost := l.all(&req); len(flows) != want || lost != 3 {
			t.Errorf("%+v: %d records and %d lost, want %d and 3", req, len(flows), lost, want)
		}
	}
	for _, req := range []api.FlowRequest{{Verdict: "drop"}, {Direction: "in"}, {Protocol: "256"}, {Name: "a*"}, {After: "0-1x"}, {After: "0-1", Endpoint: "vm0"}} {
		if _, err := l.page(req); api.CodeOf(err) != api.InvalidArgument {
			t.Errorf("%+v: %v", req, err)
		}
	}
}

func FuzzNamesStayText(f *testing.F) {
	f.Add("\x1b[2J\r\n\"<a> \\ \u202e\x9b\x00*.example")
	f.Add(strings.Repeat("\xff", 256))
	harmless := regexp.MustCompile(`^([a-z0-9._-]|\\\d{3})*$`)
	f.Fuzz(func(t *testing.T, name string) {
		l := newLab(t, 1)
		l.endpoints[0].Pod = endpoint.Pod{Namespace: name, Name: name}
		l.cfg.SharedNames = func(uint64, netip.Addr) []string { return strings.Split(strings.Repeat("\x01|", 7)+"\x02", "|") }
		l.restart()
		l.send(0, 1).Name = []byte(name)
		flows, _ := l.all(&api.FlowRequest{})
		if got := flows[0].Name + strings.Join(flows[0].OtherNames, ""); !harmless.MatchString(got) || len(flows[0].Name) < min(len(name), 255) {
			t.Errorf("%q becomes %q", name, got)
		}
	})
}

func TestFileHasEachRecordOnce(t *testing.T) {
	// A negative length: the whole page is written, but not its position.
	for _, interruptedAt := range []int64{0, 3, 100, 1000, -1} {
		l := newLab(t, 1)
		l.cfg.File, l.cfg.FileBytes = t.TempDir()+"/flows", 4000
		write := func() {
			_, err := l.writePage()
			must(t, err)
		}
		l.send(0, 20)
		write()
		delete(l.kernel.blocks, fileBlock)
		if interruptedAt >= 0 {
			must(t, os.Truncate(l.cfg.File, interruptedAt))
		}
		l.restart()
		write()
		l.send(0, 1)
		write()
		must(t, os.Rename(l.cfg.File, l.cfg.File+".1")) // as logrotate does
		l.restart()
		l.send(0, 1)
		write()
		var flows []api.Flow
		for _, suffix := range []string{".old", ".1", ""} {
			text, err := os.ReadFile(l.cfg.File + suffix)
			must(t, err)
			for line := range bytes.Lines(text) {
				flows = append(flows, api.Flow{})
				must(t, json.Unmarshal(line, &flows[len(flows)-1]))
			}
		}
		l.wantEachOnce(flows)
	}
}

func TestStopCompletesTheFile(t *testing.T) {
	l := newLab(t, 1)
	l.cfg.File = t.TempDir() + "/flows"
	l.send(0, pageRecords+1)
	stopped, stop := context.WithCancel(t.Context())
	stop()
	l.copyToFile(stopped)
	text, err := os.ReadFile(l.cfg.File)
	if lines := bytes.Count(text, []byte("\n")); lines != int(l.sent) {
		t.Errorf("the file has %d records (%v), want %d", lines, err, l.sent)
	}
	l.cfg.File += "/no-directory"
	if l.copyToFile(stopped); l.Trouble() == nil {
		t.Error("the stop hides the error")
	}
}

func TestNameMeansTheLatestEndpoint(t *testing.T) {
	l := newLab(t, 4)
	for i, records := range []int{2, 0, 1, 0} {
		l.endpoints[i].ContainerID = "job"
		l.Watch(&l.endpoints[i], ownRules)
		l.send(i, records)
		l.Unwatch(l.id(i), true)
		page, err := l.Page(t.Context(), api.FlowRequest{Endpoint: "job"}, func() []endpoint.Endpoint { return nil })
		if err != nil || len(page.Flows) != records {
			t.Errorf("job %d has %d records (%v), want %d", i, len(page.Flows), err, records)
		}
	}
}

// Another build has written the blocks, and a client has made up the cursor.
func FuzzBlocksAndCursors(f *testing.F) {
	const base = 1000
	record := func(seq uint64, r *flowring.Record) []byte {
		return frame(nil, func(b []byte) []byte { return encodeRecord(b, seq, r, "rule", []string{"other.example"}) })
	}
	f.Add(slices.Concat(frame(nil, new(head).encode), record(base, &flowring.Record{Name: []byte("a.example")}), record(base+1, lossRecord(3, 0))), "0-1001")
	f.Fuzz(func(t *testing.T, data []byte, after string) {
		l := newLab(t, 0)
		l.kernel.blocks[commitBlock] = order.AppendUint64(order.AppendUint64(order.AppendUint64(nil, base), base+10), 0)
		l.kernel.blocks[base] = data[:min(len(data), flowring.BlockBytes)]
		for _, req := range []api.FlowRequest{{After: "0-0"}, {After: after}, {After: after, Endpoint: "vm0"}} {
			page, err := l.page(req)
			if code := api.CodeOf(err); err != nil && code != api.InvalidArgument && code != api.NotFound && code != api.FailedPrecondition || page.More {
				t.Fatalf("%+v: %+v, %v", req, page, err)
			}
		}
	})
}

func TestSinceAcrossPages(t *testing.T) {
	l := newLab(t, 2)
	var want []uint16
	for i := range 3 * pageRecords {
		r := l.send(i%2, 1)
		if i%(1+50*(i/pageRecords)) == 0 { // all of the first page, then ever fewer; a clock can go back
			want = append(want, r.OwnPort)
		} else {
			r.UnixNano = time.Unix(4, 0).UnixNano()
		}
	}
	flows, lost := l.all(&api.FlowRequest{Since: time.Unix(5, 0)})
	if !slices.EqualFunc(flows, want, func(f api.Flow, port uint16) bool { return f.SourcePort == port }) || lost != 0 {
		t.Errorf("got %d records and %d lost, want %d and 0", len(flows), lost, len(want))
	}
}
