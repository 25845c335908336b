package cli

import (
	"fmt"
	"testing"

	"mknet/tests/lab/netlab"
)

// testOwnFUSE mounts a directory as sshfs and rclone do, so that root may not enter it.
func (d desk) testOwnFUSE(t *testing.T) {
	netlab.Shell(t, fmt.Sprintf("mknod -m 666 %[1]s/fuse c 10 229; mount --bind %[1]s/fuse /dev/fuse", d.Dir))
	defer netlab.Run(t, "umount", "/dev/fuse")
	const mount = `mkdir $top/server $m; echo data > $top/server/f; bindfs --no-allow-other $top/server $m
		trap 'fusermount -u $m; cat $said >&2' EXIT; `
	d.tell(t, []story{
		{"in the home", "m=~/remote; " + mount + "strict cp -r $m copy; strict --show-secrets=$m cp -r $m .; cat remote/f", "1 0 data"},
		{"a write to it", "m=~/remote; " + mount + "strict --show-secrets=$m cp a $m; ls $m; find ~/.local -name a", "1 f"},
		{"a hidden one", "m=~/remote; " + mount + `ln -s $m/f ~/.netrc; strict cat ~/.netrc
			strict --show-secrets=$m true; grep -q allow_root $said
			strict --hide ../remote ls -A $m`, "1 125 2"},
		{"in the project", "m=$PWD/remote; " + mount + "strict cp a $m; cat $m/a", "0 one"},
	})
}

func (d desk) testWorktreeCommands(t *testing.T) {
	const (
		add     = "git worktree add -q $w; (cd $w; echo two > b; git add b; git commit -qm two); "
		whole   = "(cd $w; git status -s; git reflog | wc -l; ls)"
		refused = `for command in remove 'remove -f -f'; do strict git worktree $command $w; done
			strict git worktree move $w moved; `
		gone = "[ ! -e $w ]; ls .git/worktrees 2> /dev/null || true; silent"
	)
	d.tell(t, []story{
		{"remove in the project", "w=.trees/task; " + add + "strict git worktree remove $w; " + gone, "0"},
		{"with hooks and settings", `git config core.hooksPath .husky/_; git config extensions.worktreeConfig true; w=task; ` + add +
			"git -C $w config --worktree a.b c; strict git worktree remove $w; " + gone, "0"},
		{"with a submodule", "w=task; " + add + "git -C $w submodule -q add $PWD sub; strict git worktree remove -f $w; " + gone, "0"},
		{"move in the project", "w=.trees/task; " + add +
			"strict git worktree move $w moved; w=moved; silent; " + whole, "0 3 a b web"},
		{"prune", "w=~/t; " + add + "rm -r $w; strict git worktree prune; " + gone, "0"},
		{"a sibling", "w=~/t; " + add + refused + whole, "128 128 128 3 a b web"},
		{"a sibling in /tmp", "w=" + inHostsTmp(t) + "/t; " + add + refused + whole, "128 128 128 3 a b web"},
		{"a writable sibling", "w=~/t; " + add +
			"strict --allow-write $w git worktree remove $w; ls -A $w; git worktree list | wc -l", "255 1"},
		{"the branch of a sibling", "w=~/t; " + add + `strict sh -ec 'git branch -m t new; git worktree lock ~/t'
			git -C $w branch --show-current; silent`, "0 new"},
		{"work beside a sibling", "w=~/t; " + add + `
			begin sh -ec '$pause; git reflog expire --all; git gc -q; git -C ~/t log -1 --format=%s; git -C ~/t status -s'
			git -C $w commit -q --allow-empty -m three; finish; silent`, "three 0"},
		{"the user removes a sibling", "w=~/t; " + add +
			"begin sh -c '$pause'; git worktree remove $w; finish; " + gone, "0"},
		{"forged worktrees", `git config core.hooksPath web/h; mkdir web/h
			strict sh -ec 'for w in .git web; do d=$PWD/.git/worktrees/x$w; mkdir -p $d; cp .git/HEAD $d; echo ../.. > $d/commondir
				echo $PWD/$w/.git > $d/gitdir; echo gitdir: $d > $w/.git; done'
			strict sh -ec 'git config core.pager job; cp a .git/hooks/pre-push; cp a web/h/pre-push'
			git config core.pager || find .git/hooks web/h -name pre-push`, "0 0"},
		{"a named sibling", "w=~/t; " + add + "strict --allow-write $w git -C $w rebase -qf main t; silent", "0"},
	}, mayCommit)
}

func (d desk) testDroppedFilters(t *testing.T) {
	const (
		set   = "git config filter.crypt.clean cat; "
		rules = "echo 'a filter=crypt' > .gitattributes; git add .; git commit -qm rules; sleep 0.1; "
	)
	d.tell(t, []story{
		{"no file yet", "strict sh -c '" + set + "'; says 'dropped.*filter.crypt.clean'", "125"},
		{"a converted file", rules + "strict sh -c '" + set + "echo plain > a'; says 'depends on'", "125"},
		{"a new rule", "strict sh -c '" + set + "echo key filter=crypt > web/.gitattributes'; says 'depends on'", "125"},
	}, mayCommit)
}

func (d desk) testLeftovers(t *testing.T) {
	const leaves = `leaves() { mknetd run $mode sh -c "setsid sh -c \"$1; : > up; while :; do sleep 0.05; done\" &
		until [ -e up ]; do sleep 0.02; done; ${2:-}; exit 7" || echo $?; rm up; }; `
	const cleans = `leaves "trap 'echo clean > log; exit' TERM" `
	for _, mode := range []string{"--strict", "--strict=false"} {
		d.tell(t, []story{
			{mode + " SIGTERM", leaves + cleans + ":; cat log", "7 clean"},
			{mode + " a stopped process", leaves + cleans + `'kill -STOP $!'; cat log`, "7 clean"},
			{mode + " SIGKILL", leaves + `leaves "trap '' TERM" :`, "7"},
		}, "mode="+mode)
	}
}

func (d desk) testNoFalseWarnings(t *testing.T) {
	d.tell(t, []story{
		{"uv's cache", "strict sh -c 'mkdir sdists; : > sdists/.git'; strict touch b; silent", "0 0"},
		{"a pointer that leads nowhere", "strict sh -c 'mkdir copy; echo gitdir: ../.git/modules/none > copy/.git'; silent", "0"},
		{"a clone with usual settings", `strict sh -ec 'git clone -q . c; cd c; git config gc.auto 0; git config core.autocrlf input
			git config commit.gpgsign false; git config pull.rebase true; git config push.default current; cp a .git/hooks/README'
			silent`, "0"},
		{"the user's ignore list", `git config core.hooksPath h; begin sh -c '$pause'; echo x >> .git/info/exclude; finish; silent`, "0"},
		{"a setting of both", `begin sh -c 'git config core.pager job; $pause'; git config core.pager user; finish`, "0"},
	}, mayCommit)
}
