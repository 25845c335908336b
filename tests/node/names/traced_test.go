package names

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
)

func (b *box) setList(entries ...string) {
	b.edit("set", "-f", netlab.WriteFile(b.t, strings.Join(entries, "\n")))
}

func TestTraceIsNoTraffic(t *testing.T) {
	inEachFamily(t, func(t *testing.T, l *lab) {
		l.set("*.ok.test", "203.0.113.7")
		l.set("alias.ok.test", "bad.test")
		l.set("bad.test", "203.0.113.8")
		b, peer := l.box(t), l.box(t)
		b.setList("*.ok.test:80/tcp", "*.gone.test:80", "!bad.test")
		peer.setList("192.0.2.1")
		b.resolves("used.ok.test")
		for _, to := range []string{
			"traced.ok.test:80", "used.ok.test:81", "a.gone.test:80", "alias.ok.test:80", "unlisted.test:80",
			l.twin("203.0.113.9"), netlab.At(l.family.Of(peer.ep), 80),
		} {
			l.Command("trace", l.family.Of(b.ep), to)
		}
		l.Command("trace", l.family.Host, netlab.At(l.family.Of(peer.ep), 80))
		b.reaches(80, "203.0.113.7") // the trace has given this address its newest name

		traffic := slices.Concat(l.FlowsOf(t, b.Name), l.FlowsOf(t, peer.Name))
		isForeign := func(f api.Flow) bool { return f.Name != "used.ok.test" || len(f.OtherNames) > 0 }
		if len(traffic) != 2 || slices.ContainsFunc(traffic, isForeign) {
			t.Errorf("want one lookup and one connection, got %+v", traffic)
		}
		if suggested := b.flows("--suggest", "--with-denied"); strings.Count(suggested, ".test") != 1 {
			t.Errorf("the suggestion has a traced name:\n%s", suggested)
		}
		activity, err := l.Client(t).Activity(t.Context())
		netlab.Must(t, err)
		for _, a := range activity.Endpoints {
			if a.Flows.Denied > 0 {
				t.Errorf("%s has %+v", a.ContainerID, a.Flows)
			}
		}

		l.Stop(t)
		l.Start(t)
		netlab.Contains(t, words(b.flows("--traces")), "unlisted.test endpoint default (trace)\n", "(cname) (trace)\n")
	})
}

func TestLearningSkipsTheTracedNameOfAnAddress(t *testing.T) {
	l := newLab(t)
	l.set("traced.test", "203.0.113.7")
	b := l.box(t)
	b.edit("learn")
	l.Command("trace", b.Name, "traced.test:80")
	b.reaches(80, "203.0.113.7")
	list, err := l.Client(t).EndpointList(t.Context(), b.ep.Generation)
	netlab.Must(t, err)
	found := fmt.Sprint(list.Needed, list.Withheld)
	if strings.Contains(found, "traced.test") || !strings.Contains(found, "203.0.113.7:80") {
		t.Errorf("learning has found %s, want only the address", found)
	}
}

func TestFlowsNamesTheGapBeforeItsHistory(t *testing.T) {
	file := t.TempDir() + "/flows.jsonl"
	l := newLab(t, "flows: {file: "+file+"}")
	b := l.box(t, to("ok.test", 80))
	flows := func(args string) string {
		return netlab.Run(t, "sh", "-c", l.Daemon+" flows --config "+l.Config+" "+args+" 2>&1")
	}
	for _, more := range []string{"", "--summary", b.Name + " --suggest", "-o json"} {
		netlab.Contains(t, flows("--name a.test --since 1d "+more), "the history begins after --since", file)
	}
	netlab.Contains(t, l.Command("flows", "of-the-last-boot"), file)
	if said := flows("--since " + time.Now().Format(time.RFC3339Nano)); strings.Contains(said, "history") {
		t.Errorf("without a gap: %s", said)
	}
}
