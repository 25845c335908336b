package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// inModule enters a new module with the package p, and returns that as an area.
func inModule(t *testing.T, code, testBody string) area {
	t.Chdir(t.TempDir())
	netlab.Must(t, os.Mkdir("p", 0o755))
	for name, text := range map[string]string{
		"go.mod":      "module m\n",
		"p/p.go":      "package p\n" + code,
		"p/p_test.go": `package p; import "testing"; func TestP(t *testing.T) {` + testBody + "}",
	} {
		netlab.Must(t, os.WriteFile(name, []byte(text), 0o644))
	}
	return area{name: "p", files: []string{"p/*.go"}}
}

func TestEachAreaFitsTheSource(t *testing.T) {
	t.Chdir("../../..")
	for _, a := range areas {
		_, err := a.sites()
		netlab.Must(t, err)
		for _, j := range a.judges {
			if tests, _ := filepath.Glob(j.pkg + "/*_test.go"); len(tests) == 0 {
				t.Errorf("area %s: %s has no tests", a.name, j.pkg)
			}
		}
	}
}

func TestMutantsOfEachKind(t *testing.T) {
	const code = `var v = f(!a && b < 0x10, &c, *d, "1 + 1", "10.0.0.0/8", "::1/128") // 2`
	sites, err := inModule(t, code, "f(3)").sites()
	netlab.Must(t, err)
	var got []string
	for _, s := range sites {
		for _, m := range s.mutants {
			got = append(got, m.new)
		}
	}
	if want := `|| !! <= >= 17 15 "10.0.0.0/9" "10.0.0.0/7" "::1/127"`; strings.Join(got, " ") != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestSeedDecidesTheSample(t *testing.T) {
	sites, err := inModule(t, strings.Repeat("var _ = 7\n", 40), "").sites()
	netlab.Must(t, err)
	compiles := func(m mutant) bool { return m.at.Line%2 == 0 }
	lines := func(seed, without uint64) (list []int) {
		for m := range (options{seed: seed, withoutSeed: without, count: 10}).choose(sites, compiles) {
			list = append(list, m.at.Line)
		}
		return list
	}
	first := lines(1, 0)
	if len(first) != 10 || !slices.Equal(first, lines(1, 0)) || slices.Equal(first, lines(2, 0)) {
		t.Errorf("seed 1 draws %v, then %v; seed 2 draws %v", first, lines(1, 0), lines(2, 0))
	}
	both := slices.Concat(first, lines(2, 1))
	slices.Sort(both)
	if fmt.Sprint(both) != "[2 4 6 8 10 12 14 16 18 20 22 24 26 28 30 32 34 36 38 40]" {
		t.Errorf("two samples have the lines %v, want each even one once", both)
	}
}

func TestVerdicts(t *testing.T) {
	suite.Node(t)
	const code = `import "time"
func less(a, b int) bool { return a < b }
func wait(ready bool) { for !ready { time.Sleep(time.Hour) } }
var text = "a" + "b"`
	const passes = "wait(true); if !less(1, 2) { t.Fail() }"
	for _, c := range []struct {
		replay, test string
		margin       time.Duration
		want         []string
	}{
		{"p/p.go:3", passes, hangMargin, []string{"survivor: p/p.go:3:37 < -> <=", ">= (p: TestP)", " 2      1\n"}},
		{"p/p.go:4:29 ! -> !!", passes, 0, []string{"no end after"}},
		{"p/p.go:5", passes, hangMargin, []string{"no mutant that compiles"}},
		{"p/p.go:3", "t.Fail()", hangMargin, []string{"fail without a mutant"}},
	} {
		a := inModule(t, code, c.test)
		r, err := newRunner(t.TempDir())
		netlab.Must(t, err)
		r.margin = c.margin
		var out strings.Builder
		err = options{replay: c.replay}.sample(t.Context(), r, []area{a}, &out)
		netlab.Contains(t, fmt.Sprint(&out, err), c.want...)
	}
}
