package summary

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"mknet/spec/api"
	"mknet/spec/policy"
)

const cloudSearch = "web.svc.k8s.test svc.k8s.test k8s.test zone.c.cloud.internal c.cloud.internal cloud.internal"

// podCase is a pod of the namespace web. Its texts are lists.
type podCase struct {
	name, search, list, hidden, asks, want string
	ndots                                  int
	audit                                  bool
	deniesAAAA                             bool // the server answers NXDOMAIN for that type (RFC 4074, 4.2)
}

var existing = strings.Fields("one.example two.example db.shop.svc.k8s.test api.web.svc.k8s.test " +
	"kubernetes.default.svc.k8s.test vm.c.cloud.internal")

func matches(patterns, name string) bool {
	return slices.ContainsFunc(strings.Fields(patterns), func(p string) bool { return policy.MatchDomain(p, name) })
}

// lookup returns the records of a search as in resolv.conf(5). No name has an AAAA record.
func (c podCase) lookup(name string, types []string) (flows []api.Flow) {
	var forms []string
	for domain := range strings.FieldsSeq(c.search) {
		forms = append(forms, name+"."+domain)
	}
	switch {
	case strings.HasSuffix(name, "."):
		forms = []string{strings.TrimSuffix(name, ".")}
	case strings.Count(name, ".") >= c.ndots:
		forms = slices.Insert(forms, 0, name)
	default:
		forms = append(forms, name)
	}
	for _, form := range forms {
		f := api.Flow{Protocol: api.FlowDNS, Name: form, Verdict: api.FlowDenied, Rule: "list"}
		switch {
		case matches(c.hidden, form):
			f.Rule = "NetworkPolicy"
		case matches(c.list, form):
			f.Verdict = api.FlowAllowed
		case c.audit:
			f.Verdict, f.Note = api.FlowAllowed, api.FlowAudited
		}
		for _, f.QueryType = range types {
			flows = append(flows, f)
		}
		if f.Verdict != api.FlowAllowed {
			continue
		}
		exists := slices.Contains(existing, form)
		f.Note = api.FlowNotFound
		for _, f.QueryType = range types {
			if !exists || (c.deniesAAAA && f.QueryType == "AAAA") {
				flows = append(flows, f)
			}
		}
		if exists && slices.Contains(types, "A") {
			break
		}
	}
	return flows
}

// refusalsOf cuts records into random pages, and returns each refusal as NAME/RULE.
func refusalsOf(t *testing.T, random *rand.Rand, flows []api.Flow) (got []string) {
	r := NewRefusals("web")
	end := flows[len(flows)-1].Time.Add(time.Minute)
	var refused []api.Flow
	for part := range slices.Chunk(flows, 1+len(flows)/100+random.IntN(50)) {
		page, now := api.FlowPage{Flows: part, More: random.IntN(2) == 0}, part[len(part)-1].Time
		if page.More { // the reader is late
			now = end
		}
		refused = append(refused, r.Next(page, now)...)
	}
	for _, f := range append(refused, r.Next(api.FlowPage{}, end)...) {
		got = append(got, f.Name+"/"+f.Rule)
	}
	if r.Waiting() || len(r.searches.names) > 0 {
		t.Errorf("%d names stay in memory", len(r.searches.names))
	}
	slices.Sort(got)
	return got
}

// traffic begins a lookup after each pause. After the first round they are slow, and may overlap.
func (c podCase) traffic(random *rand.Rand, rounds int, pause time.Duration) (flows []api.Flow) {
	start := time.Unix(1e9, 0)
	types := [][]string{{"A", "AAAA"}, {"A"}, {"AAAA"}}[random.IntN(3)]
	for round := range rounds {
		for name := range strings.FieldsSeq(c.asks) {
			start = start.Add(pause)
			at := start
			for _, f := range c.lookup(name, types) {
				at = at.Add(time.Duration(1+min(round, 1)*random.IntN(2000)) * time.Microsecond)
				f.Time = at
				flows = append(flows, f)
			}
		}
	}
	slices.SortStableFunc(flows, func(a, b api.Flow) int { return a.Time.Compare(b.Time) })
	return flows
}

func TestRefusalsNameWhatTheProgramAskedFor(t *testing.T) {
	all := strings.Join(existing, " ")
	short := "api api.web db.shop db.shop.svc db.shop.svc.k8s.test kubernetes.default.svc one.example vm"
	for _, c := range []podCase{
		{name: "each search domain answers", list: all, asks: short},
		{name: "nothing is listed", asks: short, want: strings.ReplaceAll(short+" ", " ", "/list ")},
		{name: "one denial among them", list: all, asks: short + " paste.example", want: "paste.example/list"},
		{name: "wildcards", list: "*.k8s.test *.internal", asks: "db.shop vm two.example", want: "two.example/list"},
		{name: "a listed name does not exist", list: "gone.example", asks: "gone.example"},
		{name: "a longer name", list: all, asks: "one.example one.example.net", want: "one.example.net/list"},
		{name: "a shorter name", list: all, asks: "db db.shop", want: "db/list"},
		{name: "a final dot", list: all, asks: "db.shop db.web.svc.k8s.test.", want: "db.web.svc.k8s.test/list"},
		{name: "another policy", hidden: "db.shop.svc.k8s.test", asks: "db.shop", want: "db.shop/NetworkPolicy"},
		{name: "it hides the cluster", list: "*", hidden: "*.k8s.test", asks: "one.example"},
		{name: "audit", audit: true, list: "db.shop.svc.k8s.test", asks: "db.shop x.example", want: "x.example/list"},
		{name: "own domains", search: "a.test b.test", list: all, asks: "one.example x.example", want: "x.example/list"},
	} {
		if c.search == "" {
			c.search = cloudSearch
		}
		want := slices.Sorted(strings.FieldsSeq(c.want))
		for seed := range uint64(12) {
			random := rand.New(rand.NewPCG(seed, 0))
			c.ndots = []int{5, 2, 1}[seed%3]
			got := refusalsOf(t, random, c.traffic(random, 1+int(seed%2)*10, 2*time.Millisecond))
			if seed == 0 { // longer than all waits
				got = slices.Compact(refusalsOf(t, random, c.traffic(random, 50, 100*time.Millisecond)))
			}
			if !slices.Equal(got, want) {
				t.Errorf("%s, ndots %d, seed %d: got %q, want %q", c.name, c.ndots, seed, got, want)
				break
			}
		}
	}
}

func TestNXDOMAINForAAAAIsNoRefusal(t *testing.T) {
	c := podCase{search: cloudSearch, ndots: 5, list: "one.example db.shop.svc.k8s.test", deniesAAAA: true}
	for _, types := range [][]string{{"A", "AAAA"}, {"AAAA", "A"}} {
		var flows []api.Flow
		for _, name := range []string{"one.example", "db.shop", "x.example"} {
			flows = append(flows, c.lookup(name, types)...)
		}
		for i := range flows {
			flows[i].Time = time.Unix(1e9, int64(i)*1000)
		}
		if got := refusalsOf(t, rand.New(rand.NewPCG(1, 0)), flows); fmt.Sprint(got) != "[x.example/list]" {
			t.Errorf("with %v: got %q", types, got)
		}
	}
}

func TestGapInASearchIsNoRefusal(t *testing.T) {
	c := podCase{search: cloudSearch, ndots: 5, list: "one.example", asks: "x.example one.example"}
	random := rand.New(rand.NewPCG(1, 0))
	flows := c.traffic(random, 1, time.Millisecond)
	for from := len(flows) / 2; from < len(flows); from++ {
		for to := from + 1; to <= len(flows); to++ {
			gap := api.Flow{Verdict: api.FlowsLost, Time: flows[from].Time}
			got := refusalsOf(t, random, slices.Replace(slices.Clone(flows), from, to, gap))
			if fmt.Sprint(got) != "[x.example/list]" {
				t.Fatalf("without the records %d to %d: got %q", from, to, got)
			}
		}
	}
}
