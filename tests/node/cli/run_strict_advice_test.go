package cli

import (
	"fmt"
	"testing"
)

// withFeature gives the project a second branch, which differs at the top and in a subdirectory.
const withFeature = `export GIT_AUTHOR_DATE='1700000000 +0000' GIT_COMMITTER_DATE='1700000000 +0000'
	git switch -qc feature; echo two | tee a > web/f; git commit -qam two; git switch -q main; `

// twins runs a job outside the sandbox, and then inside in a copy of the same home. It defines these functions:
//
//	job [FLAG]...   runs $command in the sandbox, and prints its status.
//	flags           prints the flags of the last advice, and fails if the job had one of them.
//	same            fails unless the files and git's state are those of the run outside.
const twins = `
state() { (cd ~; for repo in $(find * -name HEAD -not -path '*/logs/*' -not -path '*/refs/*' | sort); do
	git --git-dir=${repo%/HEAD} for-each-ref; cat $repo; git --git-dir=${repo%/HEAD} ls-files -s; done
	git -C project status -s; git -C project config -l --local
	find -L * -name .git -prune -o -name '*.git' -prune -o -type f -exec cksum {} + | sort); }
dir=$PWD; cp -a ~ $top/before; sh -ec "$command" > /dev/null; state > $top/outside
cd $top; rm -rf ~; mv before ~; cd $dir
job() { : > $said; had=" $* "; strict "$@" sh -ec "$command" | tail -1; }
flags() { sed -n 's/.*add \(--[a-z-]*[ =][^ ]*\)$/\1/p' $said | grep -v 'PATH$' | while read -r flag; do
	[[ $had != *" $flag "* ]] && echo $flag || echo --repeated; done; }
same() { state | diff $top/outside - >&2; }
`

// testPastedAdvice follows each suggestion of run. The result must be that of the same command without a sandbox.
func (d desk) testPastedAdvice(t *testing.T) {
	const (
		again   = "job; job $(flags)"
		reads   = `job; job $(grep -o -- '--show-secrets=/[^ ]*[^ .]' $said)`
		named   = `job; job --show-secrets=$(sed -n 's/.*command: \(.*\)\. To pass one.*/\1/p' $said)`
		commits = "echo three > f; git commit -qam three"
		secret  = "echo .env > .gitignore; git add .; git commit -qm ignore; echo API_KEY=SECRET > .env; "
		edited  = "echo A=1 > web/.env; git add .; git commit -qm env; echo API_KEY=SECRET >> web/.env; "
	)
	serveUnix(t, d.home+"/pasted/service")
	var stories []story
	for _, c := range []struct{ name, prepare, command, follow, words string }{
		{"a commit", "", "git commit -q --allow-empty -m three", again, "128 0"},
		{"a switch in a subdirectory", "cd web", "git switch -q feature", again, "128 0"},
		{"a merge there", "cd web", "git merge -q feature", again, "128 0"},
		{"a stash there", "echo edit | tee a > web/f; cd web", "git stash -q", again, "1 0"},
		{"in a linked worktree", "git worktree add -q ~/t; cd ~/t/web", "git switch -q feature", again, "128 0"},
		{"in a submodule", "git submodule -q add $PWD sub; cd sub/web", "git switch -q feature", again, "128 0"},
		{"a repository one level down", "git clone -q . c", "cd c/web; " + commits, again, "128 0"},
		{
			"a push", "git init -q --bare ~/o.git; git remote add o ../o.git", "git push -q o main",
			"job --allow-write .git; job --allow-write .git $(flags)", "1 0",
		},
		{"a folder", "mkdir ~/archive", "mv a ../archive/", again, "1 0"},
		{"a new file in the home", "", "cp a ~/report", again, "125 0"},
		{"the saved files", "", "cp -r web ~/report", `job; eval "$(grep -o 'cp -ai.*' $said)"`, "125"},
		{"another repository", "git clone -q . ~/lib", "cp ../lib/a b", reads, "1 0"},
		{"a folder without git", "mkdir -p ~/x/y; cp a ~/x/y", "cp ../x/y/a b", reads, "1 0"},
		{"a doubtful file", "echo MODE=dark > .env", "cp .env b", named, "1 0"},
		{"a socket", "", `perl -MIO::Socket::UNIX -e "IO::Socket::UNIX->new(shift) or exit 1" ` + d.home + "/pasted/service", again, "1 0"},
		{
			"a variable", "export GH_TOKEN=SECRET", "printenv GH_TOKEN > b",
			"job; says GH_TOKEN; job --allow-env GH_TOKEN", "1 0",
		},
		{"a hidden file", "echo SECRET > ~/.netrc", "cp ~/.netrc b", named, "1 0"},
		{"a moved secret", secret + "cd web", commits, "with='--allow-write .git'; job; paste mkdir; job", "125 0"},
		{"a shown secret", secret, "cp .env b; git add -A", "job --allow-write .git; paste mknetd", "125"},
		{"a secret in a tracked file", edited, "git stash -q", "job --allow-write .git; ! grep ' mv ' $said || false; paste mknetd", "125"},
		{"a hidden tracked directory", "", "cp a web", "job --hide web; ! grep ' mv ' $said || false; paste mknetd", "125"},
		{"a hidden secret", secret, "cp .env b", "job --hide .env; paste mknetd", "125"},
		{"a link", "mkdir ~/out; ln -s ~/out out", "cp a out/", `job --allow-write out
			job --allow-write $(sed -n 's/.*if you mean "\(.*\)".*/\1/p' $said)`, "125 0"},
		{"a hard link", "echo SECRET > ~/.netrc; ln ~/.netrc ~/copy", "cp a b", "job; paste cp; job", "125 0"},
		{"a start in the home", "cd", "cp project/a b", "job --show-secrets; [ $(grep -o -- --show-secrets $said | wc -l) = 1 ]; paste mknetd", "125"},
		{
			"a locked file", "mkdir ~/logs; cp a ~/logs/f", "echo job > ~/logs/f", `exec 5< ~/logs/f; flock 5
			job --allow-write ~/logs/f; grep -q 'directory of its own' $said; flags; job --allow-write ~/logs`, "125 0",
		},
	} {
		script := fmt.Sprintf("%s%s\ncommand='%s'%s%s; same", withFeature, c.prepare, c.command, twins, c.follow)
		stories = append(stories, story{c.name, script, c.words})
	}
	d.tell(t, stories)
}

// testWholeWorkTrees lets git switch a branch where it may be unable to write some files.
func (d desk) testWholeWorkTrees(t *testing.T) {
	const (
		half       = "; says 'only a part of a work tree'"
		tracksList = withFeature + "echo a.example.com > list; git add .; git commit -qm list; "
	)
	d.tell(t, []story{
		{"each name of the repository", withFeature + `cd web; for name in .git ./.git/ ../.git ../.git/config; do
			strict --allow-write .git --allow-write $name git switch -q feature; git status -s; git switch -q main; done
			strict --allow-write ../.git git switch -q feature; git status -s; silent`, "0 0 0 0 0"},
		{"without the flag", "cd web; strict cp f ../b", "1"},
		{"the home is no project", "rm -rf .git; git init -q ~; strict --allow-write .git true; says 'does not exist'", "125"},
		{"nor is it opened by its name", "rm -rf .git; git init -q ~; mkdir ~/b; strict --allow-write ~/.git cp a ~/b", "1"},
		{"another work tree", withFeature + "git worktree add -q ~/t; strict --allow-write .git git -C ~/t switch -q feature" + half, "125"},
		{"a shown directory", withFeature + "strict --allow-write .git --show-secrets=web git switch -q feature" + half, "125"},
		{"a tracked list", `echo a.example.com > list; git add .; git commit -qm a; git switch -qc b; echo b.example.com > list
			git commit -qam b; strict --allow-write .git -f list git switch -q main` + half, "125"},
		{"a refused deletion", tracksList + "strict --allow-write .git -f list git switch -q feature" + half, "125"},
		{"one in a revert", tracksList + "strict --allow-write .git -f list git revert -n @" + half, "125"},
		{"one in git rm", tracksList + "strict --allow-write .git -f list git rm -q a list" + half, "125"},
		{"one in a shown directory", withFeature + "strict --allow-write .git --show-secrets=web git rm -qr ." + half, "125"},
		{"one in another work tree", `git worktree add -q ~/t; git branch old; cd ~/t; cp a b; git add b; git commit -qm b
			cd ../project; strict --allow-write .git git -C ~/t switch -q old` + half, "125"},
		{"deletions that work", tracksList + `strict --allow-write .git -f list sh -ec 'git rm -q a; git commit -qm a; git gc -q
			git rm -q --cached list'; silent`, "0"},
	})
}
