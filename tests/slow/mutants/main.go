// Mutants changes random operators and constants of the product, one at a time, and counts how many of these changes
// the tests notice. `make mutants` starts it. A survivor is a gap in the tests, or a change without an effect.
//
//	usage: go run ./tests/slow/mutants [-seed N] [-count N] [-area NAME] [-without-seed N] [-replay MUTANT]
//	exit:  0 the sample is complete, 1 it is not, for example because a test fails without a mutant
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"iter"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
)

type options struct {
	seed, withoutSeed uint64
	count             int
	area, replay      string
}

func main() {
	var o options
	flag.Uint64Var(&o.seed, "seed", 1, "the same seed draws the same mutants")
	flag.IntVar(&o.count, "count", 20, "the number of mutants for each area")
	flag.StringVar(&o.area, "area", "", "take only the area with this `NAME`: "+namesOf(areas))
	flag.Uint64Var(&o.withoutSeed, "without-seed", 0, "leave out the tokens that this seed draws with the same count")
	flag.StringVar(&o.replay, "replay", "", "try only this `MUTANT`, as it was printed, or all at FILE:LINE")
	flag.Parse()
	if err := run(o); err != nil {
		fmt.Fprintln(os.Stderr, "mutants:", err)
		os.Exit(1)
	}
}

func run(o options) error {
	if o.count < 1 || flag.NArg() > 0 {
		return errors.New("give only flags, and a -count of at least 1")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	dir, err := os.MkdirTemp("", "mutants")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	r, err := newRunner(dir)
	if err != nil {
		return err
	}
	return o.sample(ctx, r, areas, os.Stdout)
}

func namesOf(areas []area) string {
	var names []string
	for _, a := range areas {
		names = append(names, a.name)
	}
	return strings.Join(names, ", ")
}

// sample prints each verdict at once, and at the end the survivors and a table.
func (o options) sample(ctx context.Context, r *runner, areas []area, out io.Writer) error {
	var survivors, table strings.Builder
	for _, a := range areas {
		if o.area != "" && o.area != a.name {
			continue
		}
		sites, err := a.sites()
		if err != nil {
			return err
		}
		var tried, caught int
		for m := range o.choose(sites, func(m mutant) bool { return r.compiles(ctx, m) }) {
			how, err := r.try(ctx, m, a.judgesOf(m.at.Filename))
			if err != nil {
				return err
			}
			tried++
			if how == "" {
				fmt.Fprintf(out, "%s %2d SURVIVED %s\n", a.name, tried, m)
				fmt.Fprintln(&survivors, "survivor:", m)
				continue
			}
			caught++
			fmt.Fprintf(out, "%s %2d caught   %s (%s)\n", a.name, tried, m, how)
		}
		if tried > 0 {
			fmt.Fprintf(&table, "%-10s %6d %7d %6d\n", a.name, len(sites), tried, caught)
		} else if o.replay == "" && ctx.Err() == nil {
			return fmt.Errorf("area %s: no mutant is left that compiles", a.name)
		}
	}
	if table.Len() == 0 && ctx.Err() == nil {
		return fmt.Errorf("-area and -replay match no mutant that compiles; the areas are %s", namesOf(areas))
	}
	fmt.Fprintf(out, "\n%s\narea       tokens mutants caught\n%s", &survivors, &table)
	return ctx.Err()
}

// choose returns the mutants that the flags ask for.
func (o options) choose(sites []site, compiles func(mutant) bool) iter.Seq[mutant] {
	if o.replay == "" {
		if o.withoutSeed != 0 {
			sites = without(sites, draw(sites, o.withoutSeed, o.count, compiles))
		}
		return draw(sites, o.seed, o.count, compiles)
	}
	var named []mutant
	for _, s := range sites {
		for _, m := range s.mutants {
			isNamed := strings.HasPrefix(m.String()+":", o.replay+":") || m.at.String() == o.replay
			if isNamed && compiles(m) {
				named = append(named, m)
			}
		}
	}
	return slices.Values(named)
}
