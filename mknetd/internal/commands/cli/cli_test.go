package cli

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"mknet/mknetd/internal/api"
	"mknet/mknetd/internal/commands/subcmd"
	"mknet/mknetd/internal/policy/lists"
	specapi "mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/suite"
)

const patience = 60 * time.Second

// parts are those of api.Parts that the commands need.
type parts interface {
	api.Lists
	api.Status
	api.Endpoints
	api.Activity
	api.Documents
	api.Flows
}

// fakeDaemon has only the methods that the tests call.
type fakeDaemon struct {
	parts
	endpoints []endpoint.Endpoint
	counters  *specapi.CountersReply // of the first endpoint
}

func (d *fakeDaemon) Get(_ context.Context, gen endpoint.Generation) (endpoint.Endpoint, error) {
	for _, ep := range d.endpoints {
		if ep.Generation == gen {
			return ep, nil
		}
	}
	return endpoint.Endpoint{}, specapi.Errorf(specapi.NotFound, "generation %s: no such endpoint", gen)
}

func (d *fakeDaemon) Find(sel specapi.Selector) (endpoint.Endpoint, error) {
	return d.Get(context.Background(), sel.Generation)
}

func (d *fakeDaemon) Usage(context.Context, specapi.Selector) (specapi.Traffic, error) {
	return specapi.Traffic{}, nil
}

func (d *fakeDaemon) Counters(_ context.Context, gen endpoint.Generation) (specapi.CountersReply, error) {
	if len(d.endpoints) > 2 && gen == d.endpoints[2].Generation && d.endpoints[2].Mode == endpoint.Veth {
		return specapi.CountersReply{Generation: gen, Path: []specapi.PathCount{{Outcome: "peer", Packets: 5, Bytes: 490}, {Outcome: "stack"}}}, nil
	}
	if d.counters == nil || gen != d.endpoints[0].Generation {
		return specapi.CountersReply{}, specapi.Errorf(specapi.NotFound, "no counters yet")
	}
	return *d.counters, nil
}

func (d *fakeDaemon) List(_ context.Context, f specapi.Filter) ([]endpoint.Endpoint, error) {
	return slices.DeleteFunc(slices.Clone(d.endpoints), func(ep endpoint.Endpoint) bool { return !f.Match(ep) }), nil
}

func (d *fakeDaemon) ListWarnings(endpoint.Endpoint, lists.List) specapi.PolicyChange {
	return specapi.PolicyChange{}
}

func (d *fakeDaemon) Health(context.Context) specapi.Health { return specapi.Health{Ready: true} }

func (d *fakeDaemon) Config(context.Context) specapi.DaemonConfig { return specapi.DaemonConfig{} }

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

// execute runs one command.
func execute(t *testing.T, p Program, args ...string) (status int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	p.Version, p.Stdout, p.Stderr = "v1", &out, &errs
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	status = p.Run(ctx, args)
	return status, out.String(), errs.String()
}

// started serves the API until the test ends.
func started(t *testing.T, d parts) (flags []string) {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "s")
	server, err := api.New(api.Config{
		Parts:     api.Parts{Status: d, Endpoints: d, Activity: d, Documents: d, Flows: d, Lists: d},
		Log:       slog.New(slog.DiscardHandler),
		Socket:    socket,
		SocketGID: -1,
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := server.Listen(t.Context()); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- server.Serve(t.Context()) }()
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Errorf("serve: %v", err)
		}
	})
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
	d := &fakeDaemon{endpoints: []endpoint.Endpoint{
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
		{
			"table", nil,
			subcmd.ExitOK,
			[]string{"GENERATION", "aa1122334455", "READY,degraded", "DELETING", "172.30.0.30", "cbb"},
			"",
		},
		{"filter", []string{"--state", "DELETING"}, subcmd.ExitOK, []string{"caa"}, "cbb"},
		{"json", []string{"-o", "json"}, subcmd.ExitOK, []string{`"endpoints": [`}, ""},
		{"json of none", []string{"-o", "json", "--network", "other"}, subcmd.ExitOK, []string{`"endpoints": []`}, ""},
		{"yaml", []string{"-o", "yaml"}, subcmd.ExitOK, []string{"- address: 172.30.0.30"}, ""},
		{"one", []string{"bb112233445566778899aabbccddeeff"}, subcmd.ExitOK, []string{"hostLink: mkvbb112233445"}, "chain"},
		{
			"a pod with its counters",
			[]string{"bb112233445566778899aabbccddeeff"},
			subcmd.ExitOK,
			[]string{"- bytes: 490\n  outcome: peer\n  packets: 5"},
			"rxPackets",
		},
		{
			"one with counters",
			[]string{"aa112233445566778899aabbccddeeff"},
			subcmd.ExitOK,
			[]string{"rxPackets: 7001", "reason: source_address"},
			"",
		},
		{
			"its counters as JSON",
			[]string{"aa112233445566778899aabbccddeeff", "-o", "json"},
			subcmd.ExitOK,
			[]string{`"rxPackets": 7001`, `"generation": "aa112233445566778899aabbccddeeff"`},
			"",
		},
		{"one, shortened", []string{"bb11"}, subcmd.ExitOK, []string{"bb112233445566778899aabbccddeeff"}, ""},
		{"by container", []string{"cbb"}, subcmd.ExitOK, []string{"bb112233445566778899aabbccddeeff"}, ""},
		{
			"one as JSON",
			[]string{"bb1122334455", "-o", "json"},
			subcmd.ExitOK,
			[]string{`"generation": "bb112233445566778899aabbccddeeff"`},
			"endpoints",
		},
		{
			"ambiguous",
			[]string{"aa11"},
			subcmd.ExitUsage,
			[]string{"names 2 endpoints", "aa112233445566778899aabbccddee99"},
			"",
		},
		{"absent", []string{"cc"}, subcmd.ExitRefused, []string{"no endpoint has the name"}, ""},
		{
			"absent, whole",
			[]string{"cc112233445566778899aabbccddeeff"},
			subcmd.ExitRefused,
			[]string{"see `mknetd endpoints`"},
			"",
		},
		{"two", []string{"a", "b"}, subcmd.ExitUsage, []string{"mknetd endpoints [NAME]"}, ""},
		{"unknown form", []string{"-o", "xml"}, subcmd.ExitUsage, []string{"table, json or yaml"}, ""},
		{"unknown state", []string{"--state", "GONE"}, subcmd.ExitRefused, []string{"GONE"}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			status, out, errs := execute(t, Program{}, append(append([]string{"endpoints"}, flags...), c.args...)...)
			text := out
			if c.status != subcmd.ExitOK {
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
		{
			"no daemon",
			[]string{"endpoints", "--config", cfg, "--socket", none},
			subcmd.ExitUnreachable, "mknetd does not run",
		},
		{"no command", []string{"frobnicate"}, subcmd.ExitUsage, "unknown command"},
		{"no subcommand", []string{"config", "frobnicate"}, subcmd.ExitUsage, "unknown command"},
		{"no destination", []string{"trace", "web"}, subcmd.ExitUsage, "mknetd trace FROM TO[:PORT]"},
		{"no file", []string{"policy", "apply"}, subcmd.ExitUsage, "-f FILE"},
		{"unknown flag", []string{"doctor", "--frobnicate"}, subcmd.ExitUsage, "unknown flag"},
		{
			"bad configuration",
			[]string{"config", "check", "--config", write(t, "sockett: /x")},
			subcmd.ExitUsage, "did you mean socket",
		},
		{"missing configuration", []string{"serve", "--config", none}, subcmd.ExitUsage, "no such file"},
		{
			"bad flag value",
			[]string{"config", "check", "--config", cfg, "--child-pool", "8.8.8.0/24"},
			subcmd.ExitUsage, "private",
		},
		{
			"unknown group",
			[]string{"serve", "--config", cfg, "--socket-group", "no-such-group-here"},
			subcmd.ExitDiffers, "socketGroup",
		},
		{
			"no certificate",
			[]string{
				"serve", "--config", cfg, "--tcp-address", "h:1",
				"--tcp-certificate", "/no", "--tcp-key", "/no", "--tcp-client-ca", "/no",
			},
			subcmd.ExitDiffers, "tcp.certificate",
		},
		{"an argument too many", []string{"verifier-check", "x"}, subcmd.ExitUsage, "mknetd verifier-check"},
	} {
		t.Run(c.name, func(t *testing.T) {
			status, out, errs := execute(t, Program{}, c.args...)
			if status != c.status || !strings.Contains(errs, c.want) || !strings.HasPrefix(errs, "mknetd: ") {
				t.Errorf("status %d, want %d: %q %q, want %q", status, c.status, out, errs, c.want)
			}
		})
	}
}

func TestGoodCommands(t *testing.T) {
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"--version"}, "mknetd version v1\n"},
		{[]string{"config", "check", "--config", write(t, "mtu: 1400"), "--state-dir", t.TempDir() + "/state", "--log-level", "debug"}, "is valid"},
		{[]string{"serve", "--help"}, "--connection-limit"},
	} {
		if status, out, errs := execute(t, Program{}, c.args...); status != subcmd.ExitOK || !strings.Contains(out, c.want) {
			t.Errorf("%v: status %d: %s%s", c.args, status, out, errs)
		}
	}
}
