//go:build compat

package compat

import (
	"cmp"
	"os"
	"os/exec"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/node/docs"
)

// runScript is a user's script around `mknetd run`. Scripts read standard output, so it prints
// all that counts there.
type runScript struct {
	name, text string
	was        string // the output with 0.4
	now        string // today's output, if it is another
	words      string // spec/old-releases.md has them for each release whose output differs from today's
}

// scriptStart gives each script a directory and a runtime directory of the user nobody.
const scriptStart = `
run() { "$MKNETD" run --config "$CONFIG" "$@"; }
export XDG_RUNTIME_DIR=/run/user/65534
install -d -o nobody /opt/project $XDG_RUNTIME_DIR
trap 'rm -r /opt/project /run/user' EXIT
cd /opt/project
own() { echo "$2" >"$1"; chown nobody "$1"; }
own policy.yaml '{egressDefault: reject, egress: [{to: [{domain: example.org}], protocol: tls, ports: [{port: 443}]}]}'
get='curl -sS -o /dev/null -w %{http_code}\n'
`

var runScripts = []runScript{
	{name: "allowed site", text: `run --allow example.org -- $get https://example.org`, was: "200"},
	{name: "denied site", text: `run --allow example.org -- curl https://example.com; echo $?`, was: "6"},
	{name: "list with a port", text: `run --allow example.com,example.org:80 $get http://example.org`, was: "200"},
	{name: "policy file", text: `run -f policy.yaml -- $get https://example.org`, was: "200"},
	{name: "policy from a pipe", text: `run -f <(cat policy.yaml) -- $get https://example.org`, was: "200"},
	{
		name: "learn, then confine",
		text: `run --learn -- $get https://example.org >learned.yaml
			grep -c 'domain: .*example.org' learned.yaml
			run -f learned.yaml -- $get https://example.org; run -f learned.yaml -- $get https://example.com`,
		was: "1 200 000",
	},
	{
		name: "statuses",
		text: `run -- sh -c 'exit 42'; echo $?; run -- sh -c 'kill $$'; echo $?; run -- none; echo $?
			run -- ./policy.yaml; echo $?; run --none -- true; echo $?; run -f none -- true; echo $?`,
		was: "42 143 127 126 125 125",
	},
	{name: "pipes", text: `echo in | run -- sh -c 'cat; echo err >&2' 2>e | tr a-z A-Z; grep -x err e`, was: "IN err"},
	{name: "arguments", text: `run printf '[%s]' '' 'a b' --allow '$x'`, was: "[][a b][--allow][$x]"},
	{name: "surroundings", text: `umask 027; X=y run -- sh -c 'echo $X; pwd; umask'`, was: "y /opt/project 0027"},
	{name: "users", text: `run -- id -un; run --user 1500:1501 -- sh -c 'id -u; id -g'`, was: "nobody 1500 1501"},
	{
		name: "results of a build",
		text: `run -f policy.yaml -- sh -c 'mkdir out; echo ok >new; mv new out; ln out/new link'
			cat link; stat -c %U out`,
		was: "ok nobody",
	},
	{name: "temporary file", text: `rm "$(run -- mktemp)"; echo $?`, was: "0"},
	{name: "background process", text: `run -- sh -c 'sleep 1000 & echo started' | cat`, was: "started"},
	{
		name: "named job",
		text: `mkfifo go; run --name job -- sh -c 'echo; read x' <>go |
			{ read; "$MKNETD" endpoints job --config "$CONFIG" | grep ^network; echo >go; }
			"$MKNETD" endpoints job --config "$CONFIG"; echo $?`,
		was: "network: run 4",
	},
	{
		name: "directory in the runtime directory",
		text: `install -d -o nobody $XDG_RUNTIME_DIR/app; own $XDG_RUNTIME_DIR/app/state old
			run -- sed -i s/old/new/ $XDG_RUNTIME_DIR/app/state; cat $XDG_RUNTIME_DIR/app/state`,
		was: "new",
	},
	{
		name: "new file in the runtime directory",
		text: `run -- sh -c "echo done >$XDG_RUNTIME_DIR/result"; echo $?; cat $XDG_RUNTIME_DIR/result`,
		was:  "0 done", words: "/run/user/UID",
	},
	{
		name: "old file in the runtime directory",
		text: `state=$XDG_RUNTIME_DIR/state; own $state old
			run -- sed -i s/old/new/ $state; echo $?; cat $state; run -- rm $state; echo $?`,
		was: "0 new 0", now: "4 old 1", words: "EBUSY",
	},
	{
		name: "port of the host",
		text: `run --allow localhost:8080 -- bash -c ': </dev/tcp/127.0.0.1/8080'; echo $?`,
		was:  "1", now: "0", words: "localhost:PORT",
	},
	{
		name: "walk of /etc",
		text: `run -- find /etc -xdev -name ca-certificates.crt | wc -l`,
		was:  "1", now: "0", words: "-xdev",
	},
	{name: "unset variable as file", text: `run -f "" --allow example.org -- true; echo $?`, was: "0", words: `-f ""`},
	{
		name: "job edits its policy",
		text: `run -f policy.yaml -- sh -c 'echo >>policy.yaml'; echo $?`,
		was:  "0", now: "2", words: "read-only",
	},
}

// One node takes each release in turn, and then this build.
func TestScriptsOfRun(t *testing.T) {
	n := node.Prepare(t, node.PodPool, "resolver: {nameservers: ["+netlab.InternetAddr+"]}")
	today := n.Programs
	netlab.Must(t, netlab.EmptyDirectory("/opt", 0o755))
	docs.ServeExamples(t, n.Internet)
	netlab.ServeTCP(t, nil, "127.0.0.1:8080")
	for _, release := range since(tlsRelease) {
		n.Programs = programs(t, release)
		changes := changesSince(t, release)
		playScripts(t, n, func(s runScript, got, messages string) {
			if release == tlsRelease && got != s.was {
				t.Errorf("%s: 0.4 prints %q, not %q\n%s", s.name, got, s.was, messages)
			}
			announced := s.words != "" && strings.Contains(changes, s.words)
			if got != cmp.Or(s.now, s.was) && !announced {
				t.Errorf("%s: %s prints %q, and spec/old-releases.md lacks the change (%q)", s.name, release, got, s.words)
			}
		})
		n.Stop(t)
	}
	n.Programs = today
	playScripts(t, n, func(s runScript, got, messages string) {
		if want := cmp.Or(s.now, s.was); got != want {
			t.Errorf("%s: this build prints %q, want %q\n%s", s.name, got, want, messages)
		}
	})
}

// playScripts starts the node's programs, and gives judge the words of each script's output.
func playScripts(t *testing.T, n *node.Node, judge func(s runScript, got, messages string)) {
	n.Start(t)
	resolver := n.StartNames(t)
	for _, s := range runScripts {
		var messages strings.Builder
		cmd := exec.Command("timeout", "2m", "bash", "-c", scriptStart+s.text)
		cmd.Env = append(os.Environ(), "MKNETD="+n.Daemon, "CONFIG="+n.Config, "TMPDIR=", "SUDO_UID=", "SUDO_USER=")
		cmd.Stderr = &messages
		out, _ := cmd.Output() // the output has the statuses
		judge(s, strings.Join(strings.Fields(string(out)), " "), messages.String())
	}
	netlab.Must(t, resolver.Stop())
}

// changesSince returns the sections of spec/old-releases.md that a user of this release reads. No script may change
// after 0.7, so the newer sections excuse nothing.
func changesSince(t *testing.T, release string) string {
	page, err := os.ReadFile("../../../spec/old-releases.md")
	netlab.Must(t, err)
	version, err := os.ReadFile(source(t, release) + "/VERSION")
	netlab.Must(t, err)
	heading := strings.TrimSpace(string(version)) + "\n"
	_, older, _ := strings.Cut(string(page), "\n## Changes since 0.7")
	sections := strings.Split(older, "\n## Changes since ")[1:] // the newest is first
	for i, section := range sections {
		if strings.HasPrefix(section, heading) {
			return strings.Join(sections[:i+1], "\n")
		}
	}
	return ""
}
