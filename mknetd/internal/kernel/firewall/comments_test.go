package firewall

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

var explanation = regexp.MustCompile(`-m comment --comment "(mknet: [^"]*)" `)

func TestEachAcceptNamesTheTableThatDecides(t *testing.T) {
	const longestForNFT = 128
	for _, guard := range []string{"security", "mangle"} {
		for _, d := range dialects {
			f := &Firewall{tools: tools{dialect: d}, guard: guard, inCluster: true}
			f.cfg.Metadata = append(f.cfg.Metadata, d.family.Anywhere().Addr().Next())
			f.cfg.Remote = append(f.cfg.Remote, d.family.Anywhere())
			for _, c := range f.shared().chains {
				for _, r := range c.rules {
					if strings.HasSuffix(r, "-j ACCEPT") && !strings.Contains(r, "The table "+guard+" and eBPF") {
						t.Errorf("%s %s does not name the table %s: %s", d.command, c.chain, guard, r)
					}
					if text := explanation.FindStringSubmatch(r); text != nil && len(text[1]) > longestForNFT {
						t.Errorf("nft could not load the comment %q", text[1])
					}
				}
			}
		}
	}
}

// An upgrade adds the comments. It reports no fault, and moves no rule past one of the administrator.
func TestRulesOfAnOlderReleaseGetComments(t *testing.T) {
	suite.Slow(t)
	allFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		c := l.child(1)
		l.ipt("-I", "FORWARD", "-i", "eth9", "-j", "ACCEPT")
		defer l.ipt("-D", "FORWARD", "-i", "eth9", "-j", "ACCEPT")
		want := l.lines()
		old := explanation.ReplaceAllString(netlab.Output(t, l.fw.program+"-save"), "")
		netlab.Run(t, l.fw.program+"-restore", netlab.WriteFile(t, old+"\n"))
		if slices.Equal(l.lines(), want) {
			t.Fatal("the rules have no comments")
		}

		l.fw.ensured = false // as at a start
		if faults := l.share(); len(faults) > 0 {
			t.Errorf("the upgrade reports %v", faults)
		}
		if got := l.lines(); !slices.Equal(got, want) {
			t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
		if faults := l.faults(c.ep); faults != nil {
			t.Errorf("the child's rules: %q", faults)
		}
		_, steps, err := l.fw.compareShared(ctx(t))
		if err != nil || len(steps) > 0 {
			t.Errorf("the next audit would write %v, %v", steps, err)
		}
	})
}
