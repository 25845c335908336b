package lists

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"mknet/spec/allowlist"
)

func rightsOfInput(in Input) string {
	return rightsOf(List{Part: Part{Entries: in.Entries, Policy: in.Policy}}, HostEnv{})
}

// " + " separates the files of one command line.
func TestFilesOfEachForm(t *testing.T) {
	for _, c := range []struct{ files, want string }{
		{"", "error: has no entry"},
		{"# a.test", "error: has no entry"},
		{"null\n", "error: has only null"},
		{"mode:80", "mode:80"},
		{"PING\na.test # see: x\n\n!b.test\n", "!b.test a.test in/icmp"},
		{"PING\n\na.test:0", `error: line 3: "a.test:0"`},
		{"egres: []\na.test", "error: egres"},
		{"deny:a.test", "error: want an object"},
		{"PING\n...\n", "in/icmp"},
		{"PING + egressDefault: audit + SITE + egressDefault: audit", "audit in/icmp p.test"},
		{"egressDefault: audit + egressDefault: deny", "error: is deny, but audit in an earlier"},
		{"localhost:1-256 + localhost:257", "error: at most 256"},

		{"mode: audit\nallow: [a.test]\ndeny: x.test, y.test\nneeded: [n.test]", "!x.test !y.test a.test"},
		{"mode: learn\nneeded: [n.test]", "n.test"},
		{"entries: [{entry: a.test}]\nallow: [a.test]", "a.test"},
		{"entries: [{entry: a.test}]", "error: differs from allow and deny in a.test"},
		{"entries: []\nallow: [a.test]", "error: differs from allow and deny in a.test"},
		{"policy: {PING}", "in/icmp"},
		{"policy: {PING}\nmode: audit", "reject in/icmp"},
		{"mode: open", "error: the mode is"},
		{"mode: audit\nalow: []", "error: is no list as mknetd prints it"},
		{"mode: audit\nresult: changed", "error: may lack the entries"},
		{"mode: audit\nallow: ['a.test:0']", "error: the port must"},
		{"mode: audit\nallow: [224.0.0.1]", "error: opens nothing"},
		{`SITE # "mode": audit`, "p.test"},
	} {
		var in Input
		var err error
		for file := range strings.SplitSeq(shorthand.Replace(c.files), " + ") {
			err = errors.Join(err, in.AddFile(allowlist.Options{Host: true}, "file", []byte(file)))
		}
		wantResult(t, c.files, rightsOfInput(in), err, c.want)
	}
}

func TestOneWarningAboutOtherSites(t *testing.T) {
	var in Input
	var err error
	for _, entry := range []string{"a.test", "b.test:8080", "c.test:8080"} {
		err = errors.Join(err, in.Add(allowlist.Options{}, entry))
	}
	wantResult(t, "warnings", in.Warnings, err, "[b.test:8080 also opens other sites at the same address]")
}

func TestBodiesAndTheirModes(t *testing.T) {
	for _, c := range []struct{ body, want, lostMode string }{
		{"a.test", "error: want an object", ""},
		{"deny: [x.test]", "!x.test", ""},
		{"# mode: enforce\nlocalhost:80", "localhost:80", ""},
		{"# mode: audit\n", "", "audit"},
		{"mode: learn\nallow: [a.test]", "a.test", "learn"},
		{"# mode: audit\negressDefault: audit", "audit", ""},
		{"# mode: audit\negressDefault: reject", "reject", "audit"},
		{"# mode: audit\negressDefault: deny\na.test", "deny a.test", "audit"},
	} {
		in, err := ReadBody([]byte(c.body))
		wantResult(t, c.body, rightsOfInput(in), err, c.want)
		wantText(t, c.body, in.OnlyDenies(), fmt.Sprint(c.want == "!x.test"))
		_, mode, _ := strings.Cut(strings.Join(in.ModeWarnings([]byte(c.body)), ""), "run mknetd policy ")
		wantText(t, c.body, mode, c.lostMode)
	}
}
