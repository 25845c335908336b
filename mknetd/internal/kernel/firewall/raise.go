package firewall

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// RaiseNAT moves the jump to mknet's NAT rules before the rule that precedes it. It returns false if there is none.
func (f *Firewall) RaiseNAT(ctx context.Context) (moved bool, err error) {
	if err := f.lock(ctx); err != nil {
		return false, err
	}
	defer f.unlock()
	all := f.shared().builtins
	b := all[slices.IndexFunc(all, func(b builtin) bool { return b.chainID == chainID{"nat", "POSTROUTING"} })]
	entries, err := f.readBuiltins(ctx, []builtin{b})
	if err != nil {
		return false, err
	}
	at := slices.IndexFunc(entries[b.chainID], b.owns)
	if at <= 0 {
		return false, nil
	}
	s := b.removeJumps(entries[b.chainID])
	for i, jump := range b.jumps {
		s.lines = append(s.lines, fmt.Sprintf("-I %s %d %s", b.chain, at+i, jump))
	}
	err = f.take(ctx, s)
	return err == nil, err
}

func (f *Firewall) noteRulesBeforeNAT(have []entry) {
	var text string
	for _, e := range have {
		if strings.HasPrefix(e.Target, "MKNET") {
			break
		}
		text += fmt.Sprintln(f.family, e)
	}
	f.beforeNAT.Store(&text)
}

// RulesBeforeNAT returns a text that changes with the foreign rules before the jump to mknet's NAT rules, as of the
// last audit. It is empty if there are none. It takes no lock.
func (f *Firewall) RulesBeforeNAT() (text string) {
	for _, f := range f.Families() {
		if rules := f.beforeNAT.Load(); rules != nil {
			text += *rules
		}
	}
	return text
}
