package policydir

import (
	"fmt"
	"strings"
	"testing"

	"mknet/spec/api"
	"mknet/spec/policy"
)

// aliased returns a document of 65 kB that has about 66 kB of JSON for each rule.
func aliased(name string, rules int) string {
	var peers strings.Builder
	for i := range 256 {
		fmt.Fprintf(&peers, "{domain: %sn%d.test},", strings.Repeat(strings.Repeat("x", 58)+".", 4), i)
	}
	return doc(policy.KindSecurityGroup, name, "{egress: [&r {to: ["+peers.String()+"]}"+strings.Repeat(", *r", rules-1)+"]}")
}

func TestLimitsCountTheExpandedSet(t *testing.T) {
	l := newLab(t)
	write(t, l.folder, "a.yaml", aliased("a", 140), 0o600)
	if _, err := l.Reload(); err != nil {
		t.Fatal(err)
	}
	for _, dry := range []bool{true, false} {
		if _, err := l.Apply(parse(t, aliased("b", 140)), dry); api.CodeOf(err) != api.ResourceExhausted {
			t.Errorf("apply beside a file, dry %v: got %v", dry, err)
		}
	}
	write(t, l.folder, "b.yaml", aliased("b", 140), 0o600)
	if _, err := l.Reload(); err == nil || !strings.Contains(err.Error(), "b.yaml: with this file") {
		t.Errorf("a second file: got %v", err)
	}
	if err := l.open(t); err != nil || len(l.Entries()) != 1 {
		t.Fatalf("after a restart: %v, %d documents", err, len(l.Entries()))
	}

	l.countOwn = func() int { return MaxTotalBytes - l.current().bytes() - 100 }
	if err := l.CheckOwn(50, 150); err != nil {
		t.Errorf("an own policy that just fits: %v", err)
	}
	if err := l.CheckOwn(50, 151); api.CodeOf(err) != api.ResourceExhausted {
		t.Errorf("one byte more: got %v", err)
	}
	if _, err := l.Apply(parse(t, group("c"), group("d")), true); api.CodeOf(err) != api.ResourceExhausted {
		t.Errorf("documents beside own policies: got %v", err)
	}
}

// Otherwise mknetd would refuse the directory that it has just written.
func TestApplyCountsTheOtherFiles(t *testing.T) {
	l := newLab(t)
	write(t, l.folder, "a.yaml", group("a")+"#"+strings.Repeat("x", MaxBytes-200), 0o600)
	if _, err := l.Apply(parse(t, group("b")), false); api.CodeOf(err) != api.ResourceExhausted {
		t.Errorf("got %v", err)
	}
}

func TestLargeAppliedDocumentIsReadAgain(t *testing.T) {
	l := newLab(t)
	if _, err := l.Apply(parse(t, group("a"), aliased("b", 8), group("c")), false); err != nil {
		t.Fatal(err)
	}
	rs, err := l.Reload()
	want(t, "reload", "securitygroup/a unchanged, securitygroup/b unchanged, securitygroup/c unchanged", rs, err)
}

// The releases indented their copy, and had no limit for it.
func TestLargeCopyOfARelease(t *testing.T) {
	l := newLab(t)
	rule := `{"to": [` + strings.Repeat(`{"cidr": "192.0.2.0/24"`+strings.Repeat("\n", 600)+"},", 255) + `{"cidr": "10.0.0.0/8"}]}`
	write(t, l.state, accepted, `[{"file": "a.yaml", "document": {"apiVersion": "mknet.internal/v1", "kind": "SecurityGroup", "metadata": {"name": "a"}, "spec": {"egress": [`+
		strings.Repeat(rule+",", 219)+rule+"]}}}]", 0o600)
	write(t, l.folder, "typo.yaml", "kind: [", 0o600)
	if err := l.open(t); err != nil {
		t.Fatal(err)
	}
	if g := l.Entries()[0].Object.(*policy.SecurityGroup); len(g.Spec.Egress) != 220 || len(g.Spec.Egress[219].To) != 256 {
		t.Errorf("got %d rules", len(g.Spec.Egress))
	}
}

func TestFileNamesAreEscaped(t *testing.T) {
	l := newLab(t)
	write(t, l.folder, "a\x1b[2J\n.yaml", "kind: [", 0o600)
	write(t, l.folder, "b\x1b[2J\n.yaml", group("b"), 0o666)
	if _, err := l.Reload(); err == nil || strings.Count(err.Error(), `\x1b[2J\n.yaml`) != 2 || strings.Contains(err.Error(), "\x1b") {
		t.Errorf("got %q", err)
	}
}
