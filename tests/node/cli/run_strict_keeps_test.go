package cli

import (
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
)

// inNewHome begins a script in ~/project, a repository in a new home. It defines these functions:
//
//	strict ARGUMENT...   runs a strict job with the flags in $with, and prints its status. Its messages are in $said.
//	begin ARGUMENT...    starts one in the background, and returns when it has called $pause.
//	finish               lets that job go on, and waits for it.
//	kept PATH            prints a file from the directory that run has named.
//	says TEXT, silent    check run's messages. silent ignores the rule for folders, which each failure states.
//	paste START          runs the commands in those messages that begin so.
const inNewHome = `set -e; top=$(mktemp -d -p ~); said=$top/said; export HOME=${own_home:-$top/home} sync=$top/sync
mkdir -p ~ $sync; cd; : > $said; trap ': > $sync/go; cat $said >&2' EXIT
printf '[user]\nname = dev\nemail = dev@example.com\n[init]\ndefaultBranch = main\n[protocol "file"]\nallow = always\n' > .gitconfig
git init -q project; cd project; mkdir web; echo one | tee a > web/f; git add .; git commit -qm one
export pause='eval : > $sync/paused; until [ -e $sync/go ]; do sleep 0.02; done'
strict() { local status=0; mknetd run --strict $with "$@" 2>> $said || status=$?; echo $status; }
begin() { strict --allow-write $sync "$@" & job=$!; until [ -e $sync/paused ]; do kill -0 $job; sleep 0.02; done; }
finish() { : > $sync/go; wait $job; }
kept() { cat $(sed -n 's/.* stay in \([^ ]*\) .*/\1/p' $said | tail -1)/$1; }
says() { grep -q "^mknetd: .*$1" $said; }
silent() { ! grep '^mknetd: ' $said | grep -qv 'sees only its project'; }
paste() { local commands=$(grep "^     $1" $said); : > $said; eval "${commands:?}" 2>> $said; }
`

// story is a script that follows inNewHome and must succeed, with all words of its output.
type story struct{ name, script, words string }

func (d desk) tell(t *testing.T, stories []story, env ...string) {
	for _, s := range stories {
		t.Run(s.name, func(t *testing.T) {
			cmd := d.shell(t, "-c", inNewHome+s.script)
			cmd.Env = append(cmd.Env, env...)
			out, messages := wantStatus(t, cmd, 0)
			if got := strings.Join(strings.Fields(out), " "); got != s.words {
				t.Errorf("got %q, want %q\n%s", got, s.words, messages)
			}
		})
	}
}

// mayCommit is the variable with which the jobs of a story name their repository.
const mayCommit = "with=--allow-write .git"

func (d desk) testOnlyCopiesStay(t *testing.T) {
	d.tell(t, []story{
		{"a move to the hooks", "strict --allow-write .git mv a .git/hooks/pre-push; kept '*hooks/pre-push'; [ ! -e .git/hooks/pre-push ]", "0 one"},
		{"a new worktree", "strict --allow-write .git sh -ec 'git worktree add -q ../new; echo work > ../new/a'; kept home/new/a; says prune", "125 work"},
		{"a refused setting", "strict --allow-write .git git config alias.mine status; kept '*mknet/config' | grep mine", "0 mine = status"},
		{"a closed directory", "strict sh -ec 'mv web ~; chmod 0 ~/web'; kept home/web/f", "125 one"},
		{"the same size and time", `echo old > ~/.f; strict sh -ec 'cp -p ~/.f t; echo new > ~/.f; touch -r t ~/.f'; kept home/.f`, "0 new"},
		{"names like caches", `paths='.gradle/gradle.properties .notes/cache.md .cache-notes go/src/a .npmrc'
			strict sh -ec "cd; mkdir -p .gradle .notes go/src; echo x | tee $paths > /dev/null"
			for path in $paths; do kept home/$path; done`, "125 x x x x x"},
		{"caches", `export GOCACHE=~/.own; mkdir $GOCACHE; strict sh -ec 'cd; for d in .cache go/pkg .own; do mkdir -p $d/a; echo > $d/a/b; chmod 555 $d/a; done'
			silent; find ~/.local/state/mknet/*/cache -name b | wc -l`, "0 3"},
		{"a conflict in a cache", `mkdir ~/.cache; echo old > ~/.cache/f; begin --allow-write ~/.cache/f sh -c '$pause; echo job > ~/.cache/f'
			echo user > ~/.cache/f; finish; kept home/.cache/f`, "125 job"},
		{"a project in a cache", "mkdir ~/.cache; mv web ~/.cache; cd ~/.cache/web; strict mv f ..; cat ~/.local/state/mknet/*/cache/*/f", "0 one"},
		{"a closed pipe", `mknetd run --strict --allow-write .git --allow-write ~/new sh -c 'until [ -e closed ]; do sleep 0.02; done
			git config alias.a b; cp a ~/new; mv a ~' 2>&1 | { exec <&-; : > closed; }
			strict true; kept home/a; cat ~/new`, "0 one one"},
	})
}

func (d desk) testStore(t *testing.T) {
	d.tell(t, []story{
		{"it is private", "strict mv a ~; stat -c '%a %U' ~/.local/state/mknet/*", "125 700 dev"},
		{"no job reaches it", `strict mv a ~; export store=~/.local/state/mknet; strict sh -c 'ls -A $store'
			cd; strict --allow-write ~ sh -c 'rm -rf $store; mv .local moved; true'; cat $store/*/home/a`, "125 0 0 one"},
		{"nothing in it is active", `strict sh -ec 'git clone -q . ~/c; cd ~/c; git config core.fsmonitor "touch $sync/ran;"; chmod 6755 a; mkfifo p'
			cd ~/.local/state/mknet/*/home/c; git status > /dev/null; ls $sync; find . -type p -o -perm /6000
			git log --format=%s`, "125 one"},
		{"its lifetime", `strict mv a ~/.a; cd ~/.local/state/mknet; store=$(echo $PWD/*); mkdir mine; touch -d '1 year ago' mine; cd ~/project
			touch -d '15 days ago' $store $store/home; touch -d '13 days ago' $store/home/.a; strict true; kept home/.a
			touch -d '15 days ago' $store/home/.a; (cd $store/home; strict cat .a)
			strict true; ls ${store%/*}`, "0 0 one one 0 0 mine"},
		{"behind a link", `mkdir -p ~/.local/state $top/disk; ln -s $top/disk ~/.local/state/mknet
			strict mv a ~; DISK=$top/disk strict ls $top/disk; cat $top/disk/*/home/a`, "125 0 one"},
		{"a running job keeps its own", `begin sh -c 'mkdir ~/.cache; mv a ~/.cache; $pause; cat ~/.cache/a'
			touch -d '1 year ago' ~/.local/state/mknet/*; strict true; finish`, "0 one 0"},
	})
	t.Run("SIGKILL to all processes", func(t *testing.T) {
		d.do(t, "mkdir -p project; echo only > project/killed")
		job := exec.CommandContext(within(t), d.Daemon, "run", "-u", "dev", "--strict",
			"--allow-write", d.home+"/.cache/named", "sh", "-c",
			"mkdir -p ~/.cache; cp killed ~/.cache; cp killed ~/.cache/named; mv killed ~; echo started; read x")
		job.Dir = d.home + "/project"
		job.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		in, await := watch(t, job)
		defer in.Close()
		await("started")
		netlab.Must(t, unix.Kill(-job.Process.Pid, unix.SIGKILL))
		_ = job.Wait()
		const next = `store=$(echo ~/.local/state/mknet/*/home/killed); store=${store%/home/killed}; flock $store true
			strict true 2>&1 | grep -c "earlier command stay in $store-kept"; cd $store-kept; grep -r only . | sort`
		wantText(t, d.do(t, inProject+next), "1",
			"./cache/home%2F.cache/killed:only", "./cache/home%2F.cache/named:only", "./home/killed:only")
	})
}

func (d desk) testSecondWriter(t *testing.T) {
	const conflict = `echo old > ~/f; begin --allow-write ~/f sh -c '$pause; echo job > ~/f'; `
	const both = "; finish; cat ~/f; kept home/f"
	d.tell(t, []story{
		{"in place", conflict + "echo user > ~/f" + both, "125 user job"},
		{"by a rename", conflict + "sed -i s/old/user/ ~/f" + both, "125 user job"},
		{"with the old size and time", conflict + "cp -p ~/f t; echo new > ~/f; touch -r t ~/f" + both, "125 new job"},
		{"a new mode", conflict + "chmod 600 ~/f; finish; cat ~/f; stat -c %a ~/f", "0 job 600"},
		{"a second job", conflict + "strict --allow-write ~/f sh -c 'echo second > ~/f'" + both, "0 125 second job"},
		{"an open file", conflict + "exec 5>> ~/f; echo user >&5; finish; cat ~/f; kept home/f", "125 old user job"},
		{"after it is closed", `echo old > ~/f; begin --allow-write ~/f sh -c '$pause; echo job > ~/f; until [ -e end ]; do sleep 0.02; done'
			{ : > $sync/go; sleep 0.5; } >> ~/f; until grep job ~/f; do sleep 0.02; done; : > end; finish`, "job 0"},
		{"a read-only directory", "mv web ~; chmod 555 ~/web; strict --allow-write ~/web/f sh -c 'echo job > ~/web/f'; cat ~/web/f", "0 job"},
		{"a removed file", conflict + "rm ~/f; finish; kept home/f; [ ! -e ~/f ]", "125 job"},
		{"only a new time", conflict + "touch ~/f; finish; cat ~/f; silent", "0 job"},
		{"the same text", conflict + "echo job > ~/f; finish; cat ~/f", "125 job"}, // as if both had raised a counter
		{"the mode", "echo > ~/f; strict --allow-write ~/f sh -c 'chmod 600 ~/f; echo key > ~/f'; stat -c %a ~/f", "0 600"},
		{"a new file", `begin --allow-write ~/f sh -c '$pause; echo job > ~/f'; echo user > ~/f` + both, "125 user job"},
		{"a new directory", `begin --allow-write ~/d/e sh -c '$pause; mkdir -p ~/d/e/f; echo job > ~/d/e/f/1'
			mkdir -p ~/d/e/f; echo user > ~/d/e/f/2; finish; cat ~/d/e/f/*; ls -A ~/d; silent`, "0 job user e"},
		{"one name in it", `begin --allow-write ~/d sh -c 'mkdir ~/d; echo job | tee ~/d/1 > ~/d/2; $pause'
			mkdir ~/d; echo user > ~/d/2; finish; cat ~/d/*; kept 'home/d/*'`, "125 user job job"},
	})
}

// TestStrictJobOnOtherDisks gives the home a file system of its own.
func TestStrictJobOnOtherDisks(t *testing.T) {
	d := newDesk(t)
	disk := d.Dir + "/disk"
	on := func(mount string, s story) {
		netlab.Shell(t, fmt.Sprintf("cd %s; mkdir -p disk; %s disk; chown dev: disk", d.Dir, mount))
		defer netlab.Run(t, "umount", disk)
		d.tell(t, []story{s}, "own_home="+disk)
	}
	const small = "mount -t tmpfs -o size=4m,noexec test"
	on(small, story{"programs in /tmp", "strict sh -c 'cp /bin/echo /tmp; /tmp/echo ran'", "ran 0"})
	on(small, story{"the layer is on that disk", "strict sh -c 'mkdir ~/.cache; head -c 5M /dev/zero > ~/.cache/big'", "1"})
	on(small, story{"no room for the copy", `echo old > ~/f
		strict --allow-write ~/f --allow-write ~/new sh -c 'mv a ~/new; seq 99999 > ~/t; cat /dev/zero > fill; mv ~/t ~/f; cat /dev/zero >> fill; true'
		cat ~/f; kept home/f | wc -l; cat ~/new || kept home/new`, "125 old 99999 one"})
	on("truncate -s 32M image; mkfs.ext4 -q -m 20 image; mount -o loop image", story{"root keeps its reserve", `
		begin sh -c 'cat /dev/zero > ~/.big; $pause'; sudo sh -c "head -c 2M /dev/zero > $HOME/record"; finish`, "0"})
	on(small, story{"full from the start", "cat /dev/zero > fill || strict sh -ec 'mv a ~; rm fill'; kept home/a", "125 one"})

	t.Log("in a container, no disk can hold a layer")
	netlab.Run(t, "mount", "-t", "ramfs", "test", "/var/tmp/mknet")
	defer netlab.Shell(t, "umount /var/tmp/mknet /run/mknet-layers; rmdir /run/mknet-layers")
	on("mkdir l u w; mount -t overlay -o lowerdir=l,upperdir=u,workdir=w test",
		story{"memory", "strict mv a ~; strict true; says /run/mknet-layers/; kept home/a", "125 0 one"})
}

// testIdleSandbox counts the switches of the first process. A timer of 0.1 s leaves no quiet second.
func (d desk) testIdleSandbox(t *testing.T) {
	d.tell(t, []story{{"it does not wake", `for i in $(seq 20); do git init -q $i; done; cp a ~/f
		strict --allow-write ~/f sh -c 'count() { grep -h ctxt /proc/1/task/*/status; }
			for second in $(seq 30); do before=$(count); sleep 1; [ "${before:?}" = "$(count)" ] && exit; done; false'`, "0"}})
}
