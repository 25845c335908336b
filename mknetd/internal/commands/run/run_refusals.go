package run

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"mknet/internal/child/shellwords"
	"mknet/internal/sandbox"
	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/gitguard"
	"mknet/internal/sandbox/secrets"
	"mknet/internal/text/quote"
)

// refuseHome explains a start in the home. Its secrets would lie in a writable directory, so the advice shows them.
func (f strictFlags) refuseHome(cause error) error {
	isHiding := func(name, _ string) bool { return name == "hide-secrets" || name == "show-secrets" }
	return fmt.Errorf("--strict: %w\n"+
		"  -> go to the project's directory, or give the command your home with its secrets:\n     %s",
		cause, f.commandLine([]string{"--allow-write", fspath.Resolved("."), "--show-secrets"}, isHiding))
}

// refuseWritableSecrets returns an error if a hidden path lies in a writable directory. It has both ways on. A tracked
// file must stay where it is, or the next commit would have the link, and git must be able to write it.
func (f strictFlags) refuseWritableSecrets(c *sandbox.Command) error {
	paths, usual, ofGit := c.Strict.WritableSecrets(c.Env)
	if len(paths) == 0 {
		return f.refuseTokenOfGit(c, ofGit)
	}
	var tracked, moves, showing []string
	for _, path := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(paths, usual)))) {
		isTracked := gitguard.MayBeTracked(gitguard.Job{Env: c.Env, User: &c.User}, path)
		name := strings.TrimPrefix(path, c.Strict.WorkingDir+"/")
		switch {
		case !slices.Contains(usual, path):
		case isTracked:
			showing = append(showing, "--allow-write", name)
		default:
			showing = append(showing, "--show-secrets="+name)
		}
		dir := "~/" + quote.Word(secrets.SafePlace+filepath.Dir(path))
		switch {
		case !slices.Contains(paths, path):
		case isTracked:
			tracked = append(tracked, name)
		default:
			moves = append(moves, fmt.Sprintf("mkdir -p -m 700 %s && mv -iT %s %s && ln -sT %[3]s %[2]s",
				dir, quote.Word(path), "~/"+quote.Word(secrets.SafePlace+path)))
		}
	}
	isHiding := func(name, value string) bool {
		return name == "hide" && fspath.WithinAny(fspath.Resolved(value), paths)
	}
	text := "cannot hide " + quote.Some(paths) +
		" in a writable directory, because a save or an editor's copy would uncover it"
	if len(tracked) > 0 {
		text += "\n  -> git tracks " + quote.Some(tracked) + ": move only the secrets from there, to an untracked file"
	}
	if len(moves) > 0 && !c.Strict.CanWrite(filepath.Join(c.Env.Get("HOME"), secrets.SafePlace)) {
		text += "\n  -> to keep it from the command, move it away and leave a link for your own programs:\n     " +
			strings.Join(moves, "\n     ")
	}
	return errors.New(text + "\n  -> to let the command read it:\n     " + f.commandLine(showing, isHiding))
}

// refuseTokenOfGit returns an error if the configuration of a writable repository has a secret. A clone lacks it.
func (f strictFlags) refuseTokenOfGit(c *sandbox.Command, configs []string) error {
	if len(configs) == 0 {
		return nil
	}
	tree := c.Strict.WorkingDir
	if trees := gitguard.TreesAround(c.Env.Get("HOME"), tree); len(trees) > 0 {
		tree = trees[0]
	}
	var showing []string
	for _, path := range configs {
		showing = append(showing, "--show-secrets="+strings.TrimPrefix(path, c.Strict.WorkingDir+"/"))
	}
	clone := tree + "-job"
	return fmt.Errorf("cannot hide the token in %s while the command may commit, because git's next save would uncover it\n"+
		"  -> to keep it from the command, start that in a clone, and fetch its commits afterwards:\n"+
		"     git clone --no-hardlinks %s %s && cd %s\n"+
		"  -> to let the command read it:\n     %s",
		quote.Some(configs), quote.Word(tree), quote.Word(clone), quote.Word(clone+c.Strict.WorkingDir[len(tree):]),
		f.commandLine(showing, func(string, string) bool { return false }))
}

// commandLine returns the user's command for a shell, with some more flags, and without those for which drops is true.
func (f strictFlags) commandLine(added []string, drops func(name, value string) bool) string {
	words := []string{"mknetd", "run"}
	args := f.all.Args()
	if f.all.Lookup("exec") != nil {
		words = []string{"mknetd", "child", "run", args[0]}
		args = args[1:]
	}
	f.all.Visit(func(flag *pflag.Flag) {
		for _, value := range valuesOf(flag) {
			switch {
			case flag.Name == callerFlag || drops(flag.Name, value):
			case flag.NoOptDefVal == "":
				words = append(words, "--"+flag.Name, value)
			case flag.NoOptDefVal == value:
				words = append(words, "--"+flag.Name)
			default:
				words = append(words, "--"+flag.Name+"="+value)
			}
		}
	})
	return shellwords.Join(slices.Concat(words, added, []string{"--"}, args))
}
