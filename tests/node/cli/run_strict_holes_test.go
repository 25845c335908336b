package cli

import (
	"fmt"
	"testing"
)

// testStatusPrograms lets the user's own git judge: run must fail exactly if `git status` then starts a program.
func (d desk) testStatusPrograms(t *testing.T) {
	const (
		program = `export p=$top/program; printf '#!/bin/sh\n: > %s/ran; cat\n' $top > $p; chmod +x $p; `
		clone   = "git clone -q . new; cd new; "
		uses    = "echo 'a filter=x' > .gitattributes; "
		verdict = "; touch -d @1 $r/a; git -C $r status > /dev/null 2>&1 < /dev/null; ls $top | grep -x ran || true"
	)
	var stories []story
	for _, c := range []struct{ name, prepare, job, words string }{
		{"the working directory", "rm -r .git; r=. with=", "git init -q; git add a; git config core.fsmonitor $p", "125 ran"},
		{"a file monitor", "", clone + "git config core.fsmonitor $p", "125 ran"},
		{"an odd spelling", "", clone + `printf '[a][CORE]fsMonitor=%s\n' $p >> .git/config`, "125 ran"},
		{"HEAD as a link", "", clone + "git config core.fsmonitor $p; ln -sf refs/heads/none .git/HEAD", "125 ran"},
		{"an include", "", clone + "git config -f more core.fsmonitor $p; git config includeIf.onbranch:main.path ../more", "125 ran"},
		{"a worktree's settings", "", clone + "git config extensions.worktreeConfig true; git config --worktree core.fsmonitor $p", "125 ran"},
		{"a filter", "", clone + uses + "git config filter.x.clean $p", "125 ran"},
		{"the hook of the index", "", clone + "cp $p .git/hooks/post-index-change", "125 ran"},
		{"that hook elsewhere", "", clone + "git config core.hooksPath web; cp $p web/post-index-change", "125 ran"},
		{"a separate Git directory", "", "git clone -q --separate-git-dir web/deep . new; git -C new config core.fsmonitor $p", "125 ran"},
		{"a repository in the index", "r=.", "git clone -q . x/y/z; git add x; git -C x/y/z config core.fsmonitor $p", "125 ran"},
		{"a worktree's pointer", "r=x/y; git worktree add -q $r", `git clone -q . web/z/z; git -C web/z/z config core.fsmonitor $p
			echo gitdir: $PWD/web/z/z/.git > x/y/.git; rm .git/worktrees/y/gitdir`, "125 ran"},
		{"a worktree's common directory", "r=x/y; git worktree add -q $r", `cp -rL .git web/z; git config -f web/z/config core.fsmonitor $p
			echo $PWD/web/z > .git/worktrees/y/commondir`, "125 ran"},
		{"an unused filter", "", clone + "git config filter.x.clean $p", "0"},
		{"a smudge filter", "", clone + uses + "git config filter.x.smudge $p", "0"},
		{"no monitor", "", clone + "git config core.fsmonitor false", "0"},
		{"other programs", "", clone + "git config core.editor $p; git config core.hooksPath web; cp $p web/pre-commit", "0"},
		{"LFS", "", clone + "git lfs install --local > /dev/null; git lfs track a > /dev/null", "0"},
		{"the user's own monitor", `git config core.fsmonitor $p
			r=.`, "git -c core.fsmonitor= worktree add -q new", "0 ran"},
		{"the user's old repository", "r=x/y; git clone -q . $r; git -C $r config core.fsmonitor $p; sleep 0.1", "git add x", "0 ran"},
	} {
		script := fmt.Sprintf("%sr=new\n%s\nread -rd '' job <<'END' || true\n%s\nEND\nstrict sh -ec \"$job\" < /dev/null%s",
			program, c.prepare, c.job, verdict)
		stories = append(stories, story{c.name, script, c.words})
	}
	d.tell(t, stories, mayCommit)
}

func (d desk) testLinkedSecrets(t *testing.T) {
	const (
		key  = "mkdir ~/.ssh ~/b; echo SECRET > ~/.ssh/id; "
		read = " grep -rs SECRET $top; "
	)
	d.tell(t, []story{
		{"a backup", key + "cp -al ~/.ssh ~/b; strict" + read + `
			strict $(paste find | sed 's/^/--hide /')` + read + "strict --hide ~/b" + read, "125 2 2"},
		{"outside the home", key + "ln ~/.ssh/id $top/id; strict" + read + "says /.ssh/id", "125"},
		{"in the project", key + "ln ~/.ssh/id web/copy; strict" + read + "paste find | grep -c web/copy", "125 1"},
		{"one of two is hidden", key + "ln ~/.ssh/id ~/b; ln ~/.ssh/id ~/id; strict --hide ~/b" + read, "125"},
		{"behind a public name", key + "ln ~/.ssh/id ~/.ssh/id.pub; strict" + read, "125"},
		{"a link that is out of reach", key + "sudo mkdir -m 700 ~/b/root; sudo ln ~/.ssh/id ~/b/root; " +
			"strict true; paste cp; strict grep -rs SECRET ~/.ssh; cat ~/.ssh/*", "125 2 SECRET"},
		{"among secrets", key + "ln ~/.ssh/id ~/.netrc; strict" + read + "! says link", "2"},
		{"public files", key + "cd ~/.ssh; echo a | tee id.pub > known_hosts; ln id.pub known_hosts ~/b; cd - > /dev/null; " +
			"strict true", "0"},
		{"a committed .env", "cp a .env; git add .env; git commit -qm env; cp -al . ~/b; strict true", "0"},
		{"an allowed secret", "cp a ~/.netrc; ln ~/.netrc ~/b; strict --allow-write ~/.netrc true", "0"},
	})
}

// testWaitingPrograms covers the moment after the user has replaced a guarded file. The job gets the same access
// through a descriptor of the real file.
func (d desk) testWaitingPrograms(t *testing.T) {
	const named = `grep 'has changed' $said | grep -ow 'alias.n[0-9]*' | sort -u | wc -l; ! grep -q 'dropped.*alias' $said`
	const aliases = ` sh -c 'echo "[alias]" >&5; for n in $(seq 12); do echo "n$n = status" >&5; done'`
	d.tell(t, []story{
		{"each setting has its name", "strict" + aliases + " 5>> .git/config; " + named, "0 12"},
		{"also in an include", "git config include.path more; strict" + aliases + " 5>> .git/more; " + named, "0 12"},
		{"the manual's safe place", `echo SECRET=a0 > .env; strict true; paste mkdir; file=$(readlink .env)
			begin sh -c ': > $sync/paused; until [ -e $sync/go ]; do cat .env 2> /dev/null; done; true'
			for n in $(seq 30); do sed -i s/=.*/=a$n/ $file; sleep 0.02; done; finish`, "125 0"},
	}, mayCommit)
}
