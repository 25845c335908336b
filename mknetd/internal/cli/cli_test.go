package cli

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"mknet/mknetd/internal/api"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/legacy/compat"
	"mknet/mknetd/internal/metrics"
	specapi "mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/suite"
)

const patience = 60 * time.Second

// daemon is an engine with only the methods that the commands need.
type daemon struct {
	api.Engine
	compat.Reader
	endpoints []endpoint.Endpoint
	counters  *specapi.CountersReply // of the first endpoint

	mu     sync.Mutex
	closed int
}

func (d *daemon) Start(context.Context) error { return nil }

func (d *daemon) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.closed++
	return nil
}

func (d *daemon) Get(_ context.Context, gen endpoint.Generation) (endpoint.Endpoint, error) {
	for _, ep := range d.endpoints {
		if ep.Generation == gen {
			return ep, nil
		}
	}
	return endpoint.Endpoint{}, specapi.Errorf(specapi.NotFound, "generation %s: no such endpoint", gen)
}

func (d *daemon) Counters(_ context.Context, gen endpoint.Generation) (specapi.CountersReply, error) {
	if len(d.endpoints) > 2 && gen == d.endpoints[2].Generation && d.endpoints[2].Mode == endpoint.Veth {
		return specapi.CountersReply{Generation: gen, Path: []specapi.PathCount{{Outcome: "peer", Packets: 5, Bytes: 490}, {Outcome: "stack"}}}, nil
	}
	if d.counters == nil || gen != d.endpoints[0].Generation {
		return specapi.CountersReply{}, specapi.Errorf(specapi.NotFound, "no counters yet")
	}
	return *d.counters, nil
}

func (d *daemon) List(_ context.Context, f specapi.Filter) ([]endpoint.Endpoint, error) {
	return slices.DeleteFunc(slices.Clone(d.endpoints), func(ep endpoint.Endpoint) bool { return !f.Match(ep) }), nil
}

func (d *daemon) Collect(metrics.Scrape) {}

func (d *daemon) Health(context.Context) specapi.Health { return specapi.Health{Ready: true} }

func (d *daemon) Config(context.Context) specapi.DaemonConfig { return specapi.DaemonConfig{} }

func sample(gen string, state endpoint.State) endpoint.Endpoint {
	g, err := endpoint.ParseGeneration(gen)
	if err != nil {
		panic(err)
	}
	return endpoint.Endpoint{
		Generation: g, Attachment: endpoint.Attachment{Network: "n", ContainerID: "c" + gen[:2], IfName: "eth0"}, State: state, Mode: endpoint.Multikernel,
		Address: endpoint.DefaultPools.At(7).Child, HostLink: g.HostLink(), Chain: g.Chain(), CreatedAt: time.Unix(0, 0).UTC(), UpdatedAt: time.Unix(0, 0).UTC(),
	}
}

// run runs one command.
func run(t *testing.T, p Program, args ...string) (status int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	p.Version, p.Stdout, p.Stderr = "v1", &out, &errs
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	status = p.Run(ctx, args)
	return status, out.String(), errs.String()
}

// started runs a daemon until the test ends.
func started(t *testing.T, d *daemon) (flags []string) {
	t.Helper()
	t.Cleanup(func() {
		if d.closed != 1 {
			t.Errorf("the engine was closed %d times", d.closed)
		}
	})
	return serving(t, d)
}

func serving(t *testing.T, d Daemon) (flags []string) {
	t.Helper()
	dir := t.TempDir()
	notifications, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(dir, "notify"), Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer notifications.Close()
	t.Setenv("NOTIFY_SOCKET", filepath.Join(dir, "notify"))
	socket := filepath.Join(dir, "s")
	cfg := config.Config{Socket: socket, StateDir: dir}
	p := Program{Version: "v1", Open: func(context.Context, config.Config, *slog.Logger) (Daemon, error) { return d, nil }}
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- p.serve(ctx, cfg, slog.New(slog.DiscardHandler)) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Errorf("serve: %v", err)
		}
	})
	if err := notifications.SetReadDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	buf := make([]byte, 256)
	n, err := notifications.Read(buf)
	if err != nil || !strings.HasPrefix(string(buf[:n]), "READY=1\n") {
		t.Fatalf("service manager was told %q, %v", buf[:n], err)
	}
	return []string{"--config", write(t, ""), "--socket", socket}
}

func write(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "config.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestEndpoints(t *testing.T) {
	suite.Root(t)
	d := &daemon{endpoints: []endpoint.Endpoint{
		sample("aa112233445566778899aabbccddeeff", endpoint.Ready),
		sample("aa112233445566778899aabbccddee00", endpoint.Deleting),
		sample("bb112233445566778899aabbccddeeff", endpoint.Ready),
		sample("aa112233445566778899aabbccddee99", endpoint.Ready),
	}}
	d.counters = &specapi.CountersReply{Generation: d.endpoints[0].Generation, Counters: specapi.Counters{RxPackets: 7001, Drops: []specapi.Drops{{Reason: "source_address", Packets: 3}}}}
	d.endpoints[0].Degraded = []string{"route missing"}
	d.endpoints[2].Mode = endpoint.Veth
	flags := started(t, d)
	for _, c := range []struct {
		name   string
		args   []string
		status int
		want   []string // parts of stdout, or of stderr if the status is not 0
		lacks  string
	}{
		{"table", nil, ExitOK, []string{"GENERATION", "aa1122334455", "READY,degraded", "DELETING", "172.30.0.30", "cbb"}, ""},
		{"filter", []string{"--state", "DELETING"}, ExitOK, []string{"caa"}, "cbb"},
		{"json", []string{"-o", "json"}, ExitOK, []string{`"endpoints": [`}, ""},
		{"json of none", []string{"-o", "json", "--network", "other"}, ExitOK, []string{`"endpoints": []`}, ""},
		{"yaml", []string{"-o", "yaml"}, ExitOK, []string{"- address: 172.30.0.30"}, ""},
		{"one", []string{"bb112233445566778899aabbccddeeff"}, ExitOK, []string{"hostLink: mkvbb112233445"}, "chain"},
		{"a pod with its counters", []string{"bb112233445566778899aabbccddeeff"}, ExitOK, []string{"- bytes: 490\n  outcome: peer\n  packets: 5"}, "rxPackets"},
		{"one with counters", []string{"aa112233445566778899aabbccddeeff"}, ExitOK, []string{"rxPackets: 7001", "reason: source_address"}, ""},
		{"its counters as JSON", []string{"aa112233445566778899aabbccddeeff", "-o", "json"}, ExitOK, []string{`"rxPackets": 7001`, `"generation": "aa112233445566778899aabbccddeeff"`}, ""},
		{"one, shortened", []string{"bb11"}, ExitOK, []string{"bb112233445566778899aabbccddeeff"}, ""},
		{"by container", []string{"cbb"}, ExitOK, []string{"bb112233445566778899aabbccddeeff"}, ""},
		{"one as JSON", []string{"bb1122334455", "-o", "json"}, ExitOK, []string{`"generation": "bb112233445566778899aabbccddeeff"`}, "endpoints"},
		{"ambiguous", []string{"aa11"}, ExitUsage, []string{"names 2 endpoints", "aa112233445566778899aabbccddee99"}, ""},
		{"absent", []string{"cc"}, ExitRefused, []string{"no endpoint has the name"}, ""},
		{"absent, whole", []string{"cc112233445566778899aabbccddeeff"}, ExitRefused, []string{"see `mknetd endpoints`"}, ""},
		{"two", []string{"a", "b"}, ExitUsage, []string{"mknetd endpoints [NAME]"}, ""},
		{"unknown form", []string{"-o", "xml"}, ExitUsage, []string{"table, json or yaml"}, ""},
		{"unknown state", []string{"--state", "GONE"}, ExitRefused, []string{"GONE"}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			status, out, errs := run(t, Program{}, append(append([]string{"endpoints"}, flags...), c.args...)...)
			text := out
			if c.status != ExitOK {
				text = errs
			}
			if status != c.status {
				t.Fatalf("status %d, want %d: %s%s", status, c.status, out, errs)
			}
			for _, w := range c.want {
				if !strings.Contains(text, w) {
					t.Errorf("%q is missing in\n%s", w, text)
				}
			}
			if c.lacks != "" && strings.Contains(text, c.lacks) {
				t.Errorf("%q is in\n%s", c.lacks, text)
			}
		})
	}
}

func TestStatusOfFailures(t *testing.T) {
	none := filepath.Join(t.TempDir(), "none")
	cfg := write(t, "mtu: 1400")
	for _, c := range []struct {
		name   string
		args   []string
		status int
		want   string
	}{
		{"no daemon", []string{"endpoints", "--config", cfg, "--socket", none}, ExitUnreachable, "mknetd does not run"},
		{"no command", []string{"frobnicate"}, ExitUsage, "unknown command"},
		{"no subcommand", []string{"config", "frobnicate"}, ExitUsage, "unknown command"},
		{"no destination", []string{"trace", "web"}, ExitUsage, "mknetd trace FROM TO[:PORT]"},
		{"no file", []string{"policy", "apply"}, ExitUsage, "-f FILE"},
		{"unknown flag", []string{"doctor", "--frobnicate"}, ExitUsage, "unknown flag"},
		{"bad configuration", []string{"config", "check", "--config", write(t, "sockett: /x")}, ExitUsage, "did you mean socket"},
		{"missing configuration", []string{"serve", "--config", none}, ExitUsage, "no such file"},
		{"bad flag value", []string{"config", "check", "--config", cfg, "--child-pool", "8.8.8.0/24"}, ExitUsage, "private"},
		{"unknown group", []string{"serve", "--config", cfg, "--socket-group", "no-such-group-here"}, ExitDiffers, "socketGroup"},
		{"no certificate", []string{"serve", "--config", cfg, "--tcp-address", "h:1", "--tcp-certificate", "/no", "--tcp-key", "/no", "--tcp-client-ca", "/no"}, ExitDiffers, "tcp.certificate"},
		{"engine that does not start", []string{"serve", "--config", cfg, "--socket", none}, ExitDiffers, "pool overlaps"},
		{"purge that fails", []string{"purge", "--config", cfg, "--yes"}, ExitDiffers, "busy"},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := Program{
				Open: func(context.Context, config.Config, *slog.Logger) (Daemon, error) {
					return nil, errors.New("pool overlaps")
				},
				Purge: func(context.Context, config.Config, *slog.Logger, bool, func(string)) error {
					return errors.New("busy")
				},
			}
			status, out, errs := run(t, p, c.args...)
			if status != c.status || !strings.Contains(errs, c.want) || !strings.HasPrefix(errs, "mknetd: ") {
				t.Errorf("status %d, want %d: %q %q, want %q", status, c.status, out, errs, c.want)
			}
		})
	}
}

func TestGoodCommands(t *testing.T) {
	p := Program{Purge: func(_ context.Context, _ config.Config, _ *slog.Logger, _ bool, say func(string)) error {
		say("endpoint x")
		return nil
	}}
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"--version"}, "mknetd version v1\n"},
		{[]string{"config", "check", "--config", write(t, "mtu: 1400"), "--state-dir", t.TempDir() + "/state", "--log-level", "debug"}, "is valid"},
		{[]string{"purge", "--yes", "--config", write(t, "")}, "removed endpoint x"},
		{[]string{"serve", "--help"}, "--connection-limit"},
	} {
		if status, out, errs := run(t, p, c.args...); status != ExitOK || !strings.Contains(out, c.want) {
			t.Errorf("%v: status %d: %s%s", c.args, status, out, errs)
		}
	}
}

// A second daemon fails before it touches the socket of the first.
func TestSecondDaemonLeavesTheSocket(t *testing.T) {
	flags := started(t, &daemon{})
	before, err := os.Lstat(flags[3])
	if err != nil {
		t.Fatal(err)
	}
	for name, start := range map[string]func(context.Context, config.Config, *slog.Logger) (Daemon, error){
		"refused by the store": func(context.Context, config.Config, *slog.Logger) (Daemon, error) {
			return nil, errors.New("in use")
		},
		"refused by the socket": func(context.Context, config.Config, *slog.Logger) (Daemon, error) {
			return &daemon{}, nil
		},
	} {
		status, _, errs := run(t, Program{Open: start}, append([]string{"serve"}, flags...)...)
		if status != ExitDiffers {
			t.Errorf("%s: status %d: %s", name, status, errs)
		}
	}
	if after, err := os.Lstat(flags[3]); err != nil || !os.SameFile(before, after) {
		t.Errorf("the socket of the first is gone: %v", err)
	}
}

func TestNotify(t *testing.T) {
	for _, c := range []struct {
		value string
		ok    bool
	}{{"", true}, {"relative", false}, {"/nowhere/notify", false}} {
		t.Setenv("NOTIFY_SOCKET", c.value)
		if err := notify("READY=1"); (err == nil) != c.ok {
			t.Errorf("%q: %v", c.value, err)
		}
	}
	name := "@mknet-test-" + filepath.Base(t.TempDir()) + filepath.Base(filepath.Dir(t.TempDir()))
	l, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: name, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	t.Setenv("NOTIFY_SOCKET", name)
	if err := notify("STOPPING=1"); err != nil {
		t.Fatal(err)
	}
	buf := make([]byte, 64)
	if err := l.SetReadDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	if n, err := l.Read(buf); err != nil || string(buf[:n]) != "STOPPING=1" {
		t.Errorf("got %q, %v", buf[:n], err)
	}
}
