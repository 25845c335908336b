package metrics

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"
	"sigs.k8s.io/yaml"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/tests/lab/netlab"
	"mknet/tests/node/docs"
)

func TestMain(m *testing.M) { netlab.Main(m) }

// source has the values for this package's own metrics.
type source struct {
	health api.Health
	pump   api.Counters
	counts *Counts
}

func (s *source) Health(context.Context) api.Health { return s.health }
func (s *source) Config(context.Context) api.DaemonConfig {
	return api.DaemonConfig{Firewall: "nft", Egress: "ens4", EgressAddr: netip.MustParseAddr("192.0.2.1")}
}

func (s *source) Collect(to Scrape) {
	s.counts.Collect(to)
	to.Pump(s.pump)
}

func full() *source {
	s := &source{
		health: api.Health{Ready: true, Version: "v1", Causes: []api.HealthCause{
			{Code: "pod-pool-overlap", Message: "pool a"}, {Code: "pod-pool-overlap", Message: "pool b"}, {Code: "degraded", Message: "1 endpoint"},
		}},
		pump:   api.Counters{RxPackets: 1, RxBytes: 2, TxPackets: 3, TxBytes: 4, Sessions: 5, RTTNanoseconds: 2e6, Drops: []api.Drops{{Reason: "mtu", Packets: 6}}},
		counts: NewCounts(),
	}
	s.counts.Found(ByCheck, []endpoint.Fault{{Kind: "route"}, {Kind: "route"}, {Kind: "veth"}})
	s.counts.Repaired("route", nil)
	s.counts.Repaired("iptables", io.ErrUnexpectedEOF)
	s.counts.Audited(time.Now(), nil)
	s.counts.Audited(time.Now(), io.ErrUnexpectedEOF)
	return s
}

// gathered returns the exported metrics by name.
func gathered(t *testing.T, s *Set) map[string]*dto.MetricFamily {
	t.Helper()
	list, err := s.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	found := map[string]*dto.MetricFamily{}
	for _, f := range list {
		found[f.GetName()] = f
	}
	return found
}

// units are the allowed endings of names.
var units = []string{"_ratio", "_info", "_bool", "_seconds", "_bytes", "_total", "_endpoints", "_addresses", "_entries", "_causes", "_dels", "_followers", "_peers"}

// The table, its documentation and the exported metrics agree.
func TestExportedIsTheTable(t *testing.T) {
	s := New(full(), full().Collect, otherParts(t))
	s.Call("GET /v1/endpoints", "", time.Second)
	s.Call("other", "NOT_FOUND", -1)
	found := gathered(t, s)
	for _, m := range Table {
		f := found[m.Name]
		delete(found, m.Name)
		if f == nil {
			t.Errorf("%s: is not exported", m.Name)
			continue
		}
		if kind := strings.ToLower(f.GetType().String()); kind != m.Kind || f.GetHelp() != m.Help {
			t.Errorf("%s: is a %s (%s), the table says %s", m.Name, kind, f.GetHelp(), m.Kind)
		}
		for _, one := range f.GetMetric() {
			var labels []string
			for _, l := range one.GetLabel() {
				labels = append(labels, l.GetName())
			}
			if want := slices.Sorted(slices.Values(m.Labels)); !slices.Equal(labels, want) {
				t.Errorf("%s: has labels %v, the table says %v", m.Name, labels, want)
			}
		}
		if m.Name != "mknet_endpoints" && !slices.ContainsFunc(units, func(u string) bool { return strings.HasSuffix(m.Name, u) }) {
			t.Errorf("%s: does not end in a unit", m.Name)
		}
		if (len(m.Labels) > 0) != (m.Bound != "") && !strings.HasSuffix(m.Name, "_info") {
			t.Errorf("%s: labels %v, bound %q", m.Name, m.Labels, m.Bound)
		}
	}
	for name := range found {
		if !strings.HasPrefix(name, "go_") && !strings.HasPrefix(name, "process_") {
			t.Errorf("%s: is not in the table", name)
		}
	}
}

func TestFigures(t *testing.T) {
	s := New(full(), full().Collect, otherParts(t))
	s.Call("GET /v1/endpoints", "", 10*time.Millisecond)
	recorded := gathered(t, s)
	for _, c := range []struct {
		metric string
		labels string // values in the order of label names
		want   float64
	}{
		{"mknet_ready_bool", "", 1},
		{"mknet_build_info", "nft,v1", 1},
		{"mknet_health_causes", "false,pod-pool-overlap", 2},
		{"mknet_pool_addresses", "pool,use", 3},
		{"mknet_faults_found_total", "check,route", 2},
		{"mknet_repairs_total", "iptables,failed", 1},
		{"mknet_audit_failures_total", "", 1},
		{"mknet_pump_packets_total", "to_child", 3},
		{"mknet_pump_dropped_packets_total", "mtu", 6},
		{"mknet_pump_round_trip_max_seconds", "", .002},
		{"mknet_api_calls_total", "OK,GET /v1/endpoints", 1},
	} {
		got, found := 0.0, false
		for _, one := range recorded[c.metric].GetMetric() {
			var values []string
			for _, l := range one.GetLabel() {
				values = append(values, l.GetValue())
			}
			if strings.Join(values, ",") == c.labels {
				got, found = one.GetGauge().GetValue()+one.GetCounter().GetValue(), true
			}
		}
		if !found || got != c.want {
			t.Errorf("%s{%s}: got %v (found: %v), want %v", c.metric, c.labels, got, found, c.want)
		}
	}
}

// Shims choose the reasons of drops, but the number of series is limited.
func TestReasonsAreBounded(t *testing.T) {
	src := full()
	src.pump.Drops = nil
	for i := range 500 {
		src.pump.Drops = append(src.pump.Drops, api.Drops{Reason: fmt.Sprintf("r%03d", i), Packets: 1})
	}
	series := gathered(t, New(src, src.Collect))["mknet_pump_dropped_packets_total"].GetMetric()
	if len(series) != maxReasons+1 {
		t.Errorf("%d series, want %d", len(series), maxReasons+1)
	}
}

func TestTableIsDocumented(t *testing.T) {
	table := "| metric | type | labels | series | meaning |\n|---|---|---|---|---|\n"
	for _, m := range Table {
		table += fmt.Sprintf("| `%s` | %s | %s | %s | %s |\n", m.Name, m.Kind, strings.Join(m.Labels, ", "), cmp.Or(m.Bound, "1"), m.Help)
	}
	docs.Section(t, "reference/metrics.md", "metrics", table)
}

func TestListener(t *testing.T) {
	src := full()
	log := slog.New(slog.DiscardHandler)
	for _, address := range []string{"localhost:0", ":0", "127.0.0.1"} {
		if l, err := New(src, src.Collect).Listen(context.Background(), address, log); err == nil {
			l.Close()
			t.Errorf("%s: was accepted", address)
		}
	}
	l, err := New(src, src.Collect).Listen(context.Background(), "127.0.0.1:0", log)
	if err != nil {
		t.Fatal(err)
	}
	get := func(path string) (int, string) {
		t.Helper()
		resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(httptest.NewRequest(http.MethodGet, "http://"+l.String()+path, nil))
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return resp.StatusCode, string(body)
	}
	if status, body := get("/metrics"); status != 200 || !strings.Contains(body, "mknet_pump_sessions_total 5\n") {
		t.Errorf("/metrics: %d\n%s", status, body)
	}
	if status, body := get("/readyz"); status != 200 || !strings.Contains(body, "degraded: 1 endpoint\n") {
		t.Errorf("/readyz: %d %s", status, body)
	}
	src.health = api.Health{Causes: []api.HealthCause{{Code: "egress-missing", Message: "no route", Blocks: true}}}
	if status, body := get("/readyz"); status != 503 || body != "not ready\negress-missing: no route\n" {
		t.Errorf("/readyz: %d %s", status, body)
	}
	if status, body := get("/healthz"); status != 200 || body != "ok\n" {
		t.Errorf("/healthz: %d %s", status, body)
	}
	if status, _ := get("/v1/endpoints"); status != 404 {
		t.Errorf("a route of the API: %d", status)
	}
	if err := l.Close(); err != nil {
		t.Error(err)
	}
	again, err := New(src, src.Collect).Listen(context.Background(), l.String(), log)
	if err != nil {
		t.Fatalf("the port is not free after Close: %v", err)
	}
	if err := again.Close(); err != nil {
		t.Error(err)
	}
}

// Users of the host cannot use up mknetd's descriptors with connections.
func TestListenerTakesFewConnections(t *testing.T) {
	l, err := New(full(), full().Collect).Listen(context.Background(), "127.0.0.1:0", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	ask := func(wait time.Duration) (net.Conn, error) {
		c, err := net.Dial("tcp", l.String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		_ = c.SetDeadline(time.Now().Add(wait))
		if _, err := io.WriteString(c, "GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		_, err = c.Read(make([]byte, 1))
		return c, err
	}
	var first net.Conn
	for i := range maxConns {
		c, err := ask(time.Minute)
		if err != nil {
			t.Fatalf("connection %d: %v", i+1, err)
		}
		first = c
	}
	late, err := ask(200 * time.Millisecond)
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("connection %d: %v, want no answer", maxConns+1, err)
	}
	_ = errors.Join(late.Close(), first.Close())
	if _, err := ask(time.Minute); err != nil {
		t.Errorf("after another has ended: %v", err)
	}
}

// Alerts use only existing metrics and reasons.
func TestAlertsCanFire(t *testing.T) {
	text, err := os.ReadFile("../../../deploy/alerts.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Groups []struct {
			Rules []struct{ Alert, Expr string }
		}
	}
	if err := yaml.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}
	known := map[string]bool{}
	for _, m := range Table {
		known[m.Name] = true
		if m.Kind == Histogram {
			known[m.Name+"_bucket"] = true
		}
	}
	for r := range policy.Reason(1000) {
		known[r.String()] = true
	}
	words := regexp.MustCompile(`mknet_\w+|reason=~"[^"]*"`)
	for _, rule := range file.Groups[0].Rules {
		used := words.FindAllString(rule.Expr, -1)
		if used == nil {
			t.Errorf("%s uses no metric of mknet", rule.Alert)
		}
		for _, word := range used {
			for name := range strings.SplitSeq(strings.Trim(strings.TrimPrefix(word, "reason=~"), `"`), "|") {
				if !known[name] {
					t.Errorf("%s uses %q, which mknetd does not export", rule.Alert, name)
				}
			}
		}
	}
}
