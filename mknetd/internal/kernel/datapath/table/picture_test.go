package table

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"mknet/mknetd/internal/kernel/nft"
	"mknet/mknetd/internal/kernel/nft/nfttext"
)

// The picture must have each base chain once, at its hook, and in the order of priorities.
func TestPictureHasAllChains(t *testing.T) {
	page, err := os.ReadFile("../../../../../ARCHITECTURE.md")
	if err != nil {
		t.Fatal(err)
	}
	missing := map[string]nft.Chain{}
	for _, c := range (plan{}).chains() {
		if !c.Regular {
			missing[c.Name] = c.Chain
		}
	}
	hooksAt := map[string][]uint32{
		"PREROUTING": {nft.Prerouting}, "FORWARD": {nft.Forward, nft.Input}, "OUTPUT": {nft.Output}, "POSTROUTING": {nft.Postrouting},
	}
	iptables := map[string]int32{"PREROUTING raw": -300, "PREROUTING nat": -100, "FORWARD filter": 0, "FORWARD security": 150, "POSTROUTING nat": 100}
	var hook string
	priorities := map[string][]int32{}
	for _, row := range regexp.MustCompile(`(?m)^(.{12}) (nft|iptables)  +(.+?)  `).FindAllStringSubmatch(string(page), -1) {
		if first := strings.TrimSpace(row[1]); hooksAt[first] != nil {
			hook = first
		}
		if row[2] == "iptables" {
			name, _, _ := strings.Cut(row[3], ":")
			priorities[hook] = append(priorities[hook], iptables[hook+" "+name])
			continue
		}
		stem, _, _ := strings.Cut(row[3], "-") // "checked-forward, -input"
		for name := range strings.SplitSeq(strings.ReplaceAll(row[3], ", -", ", "+stem+"-"), ", ") {
			c, ok := missing[name]
			if !ok || !slices.Contains(hooksAt[hook], c.Hook) {
				t.Errorf("the picture has a chain %s at %s, but the table has not", name, hook)
			}
			delete(missing, name)
			priorities[hook] = append(priorities[hook], c.Priority)
		}
	}
	for hook, list := range priorities {
		if !slices.IsSorted(list) {
			t.Errorf("the picture has the steps of %s in a wrong order: their priorities are %d", hook, list)
		}
	}
	for _, c := range missing {
		t.Errorf("the picture lacks %s", nfttext.Chain(c))
	}
}

func TestRefusalsNameChains(t *testing.T) {
	for name := range Refusals {
		if !slices.ContainsFunc(plan{}.chains(), func(c chain) bool { return c.Name == name }) {
			t.Errorf("the table has no chain %s", name)
		}
	}
}
