package sandbox

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/gitguard"
	"mknet/internal/sandbox/plan"
	"mknet/internal/sandbox/secrets"
)

// Reveal lets the command read a path, but not change it. The secrets below a folder of users' data stay hidden.
// Call it before HideSecrets.
func (s *Strict) Reveal(path string) error {
	target := fspath.Resolved(path)
	if _, err := statOf(target); err != nil {
		return &os.PathError{Op: "stat", Path: path, Err: err}
	}
	if isOfSystem(target) {
		return fmt.Errorf("%q: name a file or a directory with secrets", path)
	}
	checked := path
	if isOwnPlace(path) {
		checked = filepath.Dir(path)
	}
	if err := s.checkLinks(checked); err != nil {
		return err
	}
	s.Revealed = append(s.Revealed, target)
	return nil
}

// revealedRows make the paths of Reveal read-only in a writable directory. A repository's configuration has its own
// guard.
func (s *Strict) revealedRows() (rows []plan.Row) {
	for _, path := range s.Revealed {
		isConfig := strings.HasPrefix(filepath.Base(path), "config") && gitguard.IsInGitDir(path)
		if !fspath.HoldsAny(path, s.Named) && !isConfig {
			rows = append(rows, plan.Row{Path: path, Kind: plan.ReadOnly, By: plan.Guard, Via: path})
		}
	}
	return rows
}

// redact returns what the command may read of a repository's configuration.
func (s *Strict) redact(path, text string) string {
	if !s.Redacts || fspath.WithinAny(path, s.Revealed) {
		return text
	}
	return secrets.Redacted(text)
}

// HideSecrets adds users' data that the command was not given to Strict.Hidden, and the usual places of secrets, also
// the missing ones. It takes the secrets out of the variables, except those of allowed. options start a child.
func (c *Command) HideSecrets(allowed, options []string) error {
	s := c.Strict
	s.Redacts = true
	named := s.HiddenPaths()
	for _, path := range secrets.Beside(c.Env.Get("HOME")) {
		s.show(path, named)
	}
	g := c.findGiven(allowed, options)
	s.Hidden = append(s.Hidden, g.hiddenRows(slices.Concat(g.searched, g.shown, s.Revealed))...)
	s.Unreached = fspath.Outermost(slices.DeleteFunc(g.refused, func(path string) bool {
		return s.dataAt(path) == "" || fspath.HoldsAny(path, []string{g.home, g.project}) || !fspath.Exists(path)
	}))
	g.searched = slices.DeleteFunc(g.searched, func(path string) bool { return fspath.WithinAny(path, named) })
	rows, err := c.findSecrets(g)
	if err != nil {
		return err
	}
	opened := slices.DeleteFunc(slices.Clone(s.Revealed), func(path string) bool { // with all secrets in them
		isSearched := fspath.WithinAny(path, g.searched) && !fspath.WithinAny(path, g.own)
		return isSearched && describe(path, c.User.Uid).Type == plan.Directory
	})
	for _, r := range rows {
		path := fspath.Resolved(r.Path)
		if slices.Contains(s.Named, path) {
			opened = append(opened, path)
		}
		if fspath.WithinAny(path, opened) {
			continue
		}
		if err := s.hideSecret(r, named); err != nil {
			return err
		}
	}
	c.Env, s.Variables = c.judgeFiles().Without(c.Env, allowed)
	return nil
}

// findSecrets searches all that the command was given, and returns the rows of package secrets.
func (c *Command) findSecrets(g *given) (rows []plan.Row, _ error) {
	s := c.Strict
	search := secrets.Search{
		WorkingDir: s.WorkingDir,
		Own:        slices.Compact(slices.Sorted(slices.Values(append([]string{s.WorkingDir}, g.own...)))),
		AsUser:     func(do func() error) error { return asUser(&c.User, do) },
	}
	err := search.Run(g.searched, g.files)
	// Root looks for these, because the user may not reach the project by its whole path.
	configs := gitguard.ConfigFiles(gitguard.Job{Env: c.Env, Writable: s.Writable}, append(search.Trees, g.tools...))
	err = errors.Join(err, c.asUserAside(func() { rows = search.Rows(c.Env, configs) }))
	return rows, err
}

// asUserAside calls do with the user's rights. A new user would take the parent's death signal from the main thread.
func (c *Command) asUserAside(do func()) error {
	done := make(chan error)
	go func() { done <- asUser(&c.User, func() error { do(); return nil }) }()
	return <-done
}

// hideSecret adds a row of package secrets. named are the paths of --hide.
func (s *Strict) hideSecret(r plan.Row, named []string) error {
	name := r.Path
	resolution, err := fspath.ResolveLinks(name)
	r.Path = resolution.End
	if errors.Is(err, unix.EACCES) && !fspath.WithinAny(r.Path, s.HiddenPaths()) && s.dataAt(r.Path) == "" {
		return err
	}
	if err != nil || isOfSystem(r.Path) {
		return nil
	}
	if r.Text != "" && !r.IsOfGit { // a job can make a repository include any file
		s.show(name, named)
	}
	s.Hidden = append(s.Hidden, withLinks(r, name)...)
	return nil
}

// judgeFiles marks the usual places that are empty as public, and gives each file of a project its verdict. It returns
// the committed lines of these files.
func (c *Command) judgeFiles() secrets.Known {
	s := c.Strict
	known := secrets.Known{}
	judge := func(r plan.Row) secrets.Verdict {
		path := fspath.Resolved(r.Path)
		if !r.OnlyFile && !s.CanWrite(r.Path) && !fspath.IsEmpty(path) {
			return secrets.Secret
		}
		if text, isWhole := fspath.ReadPlain(unix.AT_FDCWD, path); isWhole || fspath.IsEmpty(path) {
			return known.Judge(r, text)
		}
		return secrets.Secret
	}
	isJudged := func(r plan.Row) bool { return r.Preset && !r.IsPublic && !r.IsData && s.dataAt(r.Path) == "" }
	var unknown []string
	for _, r := range s.Hidden {
		if (r.OnlyFile || s.CanWrite(r.Path)) && isJudged(r) && isSecret(r) && judge(r) != secrets.Public {
			unknown = append(unknown, r.Path)
		}
	}
	for _, text := range gitguard.Committed(gitguard.Job{Env: c.Env, User: &c.User}, unknown) {
		known.Add(text)
	}
	for i, r := range s.Hidden {
		if !isJudged(r) {
			continue
		}
		switch judge(r) {
		case secrets.Public:
			s.Hidden[i].IsPublic = true
			s.Hidden[i].Text = "" // git would take a redacted copy for a change
		case secrets.Doubtful:
			s.Hidden[i].IsDoubtful = true
		case secrets.Secret:
		}
	}
	s.Hidden = slices.DeleteFunc(s.Hidden, func(r plan.Row) bool {
		return r.IsPublic && r.OnlyFile && !secrets.IsWatched(r.Path)
	})
	return known
}

// show keeps a file visible in a hidden directory, unless that is one of named.
func (s *Strict) show(path string, named []string) {
	if target := fspath.Resolved(path); isOwnPlace(path) && !fspath.WithinAny(target, named) {
		s.Shown = append(s.Shown, target)
	}
}

// isOwnPlace reports whether a path is no symbolic link, or leads to its own place in secrets.SafePlace. Any other link
// could lead to a key.
func isOwnPlace(path string) bool {
	target := fspath.Resolved(path)
	own := fspath.ResolvedDir(path)
	return target == own || strings.HasSuffix(target, secrets.SafePlace+own)
}
