package gitguard

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"mknet/internal/text/lazyre"
	"mknet/internal/text/quote"
)

var (
	// refusedCheckout matches an error in git's log about a file of a work tree, after which git goes on and can exit
	// with status 0. Only the cause is in the user's language.
	refusedCheckout = lazyre.New(` error (unable to (unlink (old )?'.*|create (file|symlink) .*Read-only.*))`)
	// removal matches a call of `git rm`, which logs no error once it has deleted one file.
	removal = lazyre.New(` start .* rm .*`)
)

// refusePartialWork fails the run if git has changed only a part of a work tree.
func (g *Guard) refusePartialWork(trace string) {
	var cause string
	if match := refusedCheckout().FindStringSubmatch(trace); match != nil {
		cause = quote.Line(match[1])
	} else if left := g.leftByRemoval(trace); len(left) > 0 {
		cause = "it could not delete " + quote.Some(left)
	}
	if cause != "" {
		g.errs = append(g.errs, fmt.Errorf("git has changed only a part of a work tree: %s\n"+
			"  -> look at git status before you commit. Next time, let the command write there", cause))
	}
}

// leftByRemoval returns the files that `git rm` has taken only out of the index, although it should delete them.
func (g *Guard) leftByRemoval(trace string) []string {
	if len(g.undeletable) == 0 {
		return nil
	}
	var untracking string
	deletes := false
	for _, call := range removal().FindAllString(trace, -1) {
		if strings.Contains(call, " --cached") {
			untracking += call
		} else {
			deletes = true
		}
	}
	if !deletes {
		return nil
	}
	tracked := g.trackedMounts()
	return slices.DeleteFunc(g.undeletable, func(path string) bool {
		return slices.Contains(tracked, path) || strings.Contains(untracking, filepath.Base(path))
	})
}

// trackedMounts returns the files at or below Job.Mounted that a writable index has now.
func (g *Guard) trackedMounts() (files []string) {
	for _, path := range g.job.Mounted {
		tree := enclosingTree(path)
		if !isInWorkTree(path) || !g.mayChange(gitDirOf(tree)) {
			continue
		}
		listed, _ := g.job.list(path, "--cached") // reviewIndex warns of an index that git cannot read
		for name := range strings.FieldsFuncSeq(listed, func(c rune) bool { return c == 0 }) {
			files = append(files, filepath.Join(tree, name))
		}
	}
	return files
}
