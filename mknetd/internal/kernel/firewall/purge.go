package firewall

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"

	"mknet/internal/text/lazyre"
	"mknet/spec/endpoint"
)

var ourChain = lazyre.New(`^(MKNET[-_].*|` + endpoint.ChainPrefix + `[0-9a-f]{12})$`)

// Purge removes mknet from the tables of its family, in both flavours, because an administrator may
// have switched. It returns the flavours that had rules of mknet.
func (f *Firewall) Purge(ctx context.Context) ([]string, error) {
	var cleaned []string
	var errs []error
	for _, flavour := range []string{"nft", "legacy"} {
		at := f
		if f.legacy != (flavour == "legacy") {
			if _, err := exec.LookPath(f.command + "-" + flavour); err != nil {
				continue
			}
			if tables, _ := os.ReadFile(f.legacyTables); flavour == "legacy" && len(tables) == 0 {
				continue // the program would create the tables
			}
			var err error
			if at, err = open(ctx, f.cfg, f.command+"-"+flavour); err != nil {
				errs = append(errs, err)
				continue
			}
		}
		found, err := at.removeAll(ctx)
		if err != nil {
			errs = append(errs, fmt.Errorf("clean %s %s: %w", f.command, flavour, err))
		} else if found {
			cleaned = append(cleaned, flavour)
		}
	}
	return cleaned, errors.Join(errs...)
}

func (f *Firewall) removeAll(ctx context.Context) (found bool, err error) {
	if err := f.lock(ctx); err != nil {
		return false, err
	}
	defer f.unlock()
	f.trees = nil
	f.inCluster = true
	f.forwards = true
	want := f.shared()
	entries, err := f.readBuiltins(ctx, want.builtins)
	if err != nil {
		return false, err
	}
	for _, b := range want.builtins {
		if err := f.take(ctx, b.removeJumps(entries[b.chainID])); err != nil {
			return false, err
		}
	}
	lines := script{}
	ofChildren, err := f.readByName(ctx, isOfChildren)
	if err != nil {
		return false, err
	}
	known := want.chainIDs()
	for name := range ofChildren {
		known = append(known, chainIDOf(name))
	}
	for _, table := range []string{"raw", f.guard, "nat", "filter"} {
		chains, err := f.lib.ListChains(table)
		if err != nil { // a native nft rule of another program: use the chains of this release
			chains = nil
			for _, p := range known {
				if p.table == table && !slices.Contains(chains, p.chain) {
					chains = append(chains, p.chain)
				}
			}
		}
		if chains, err = f.ours(ctx, table, chains); err != nil {
			return false, err
		}
		for _, name := range chains {
			lines.add(table, ":"+name+" - [0:0]")
		}
		for _, name := range chains {
			lines.add(table, "-X "+name)
		}
	}
	err = f.write(ctx, lines)
	if refused(err) { // a foreign rule may jump to a chain, which then stays empty
		_, err = f.writeStepwise(ctx, lines)
	}
	return len(lines) > 0, err
}

// ours leaves out chains of other programs. Such a chain may have a name like an
// endpoint's chain, but its rules lack our mark.
func (f *Firewall) ours(ctx context.Context, table string, chains []string) ([]string, error) {
	chains = slices.DeleteFunc(chains, func(name string) bool { return !ourChain.MatchString(name) })
	var ids []chainID
	for _, name := range chains {
		ids = append(ids, chainID{table, name})
	}
	v, err := f.read(ctx, ids)
	return slices.DeleteFunc(chains, func(name string) bool {
		marked := func(rule string) bool { _, ok := markOf(rule); return ok }
		return strings.HasPrefix(name, endpoint.ChainPrefix) && len(v[name]) > 0 && !slices.ContainsFunc(v[name], marked)
	}), err
}
