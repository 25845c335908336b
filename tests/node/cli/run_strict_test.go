package cli

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"

	landlock "github.com/landlock-lsm/go-landlock/landlock/syscall"
	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
)

// inProject begins a script in a directory below the user's home.
const inProject = `mkdir -p project; cd project; strict() { mknetd run --strict "$@"; }; `

// snapshot returns all that a write could change in some files and directories.
func snapshot(t *testing.T, paths string) string {
	return netlab.Shell(t, "find "+paths+` -printf '%p %i %m %s %T@ %C@\n'`)
}

// inHostsTmp returns a new directory of the user in /tmp, which strict mode covers.
func inHostsTmp(t *testing.T) string {
	dir, err := os.MkdirTemp("/tmp", "mknet-test-")
	netlab.Must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	netlab.Must(t, os.Chown(dir, devID, devID))
	return dir
}

func (d desk) testStrictWrites(t *testing.T) {
	d.installTamper(t)
	tmp := inHostsTmp(t)
	netlab.Shell(t, "install -d -o dev /etc/dev /run/dev /var/lib/cni/dev")
	defer os.RemoveAll("/var/lib/cni/dev")
	var targets []string
	for _, dir := range []string{d.home + "/other", d.home + "/.cache", d.home + "/.cargo/bin", "/etc/dev", "/run/dev", "/var/lib/cni/dev", tmp} {
		d.do(t, fmt.Sprintf("mkdir -p %s; echo a > %[1]s/file", dir))
		targets = append(targets, dir+"/file", dir)
	}
	all := strings.Join(append(targets, d.home+"/.profile"), " ")
	before := snapshot(t, all)
	d.do(t, inProject+"strict tamper "+all)
	if after := snapshot(t, all); after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}

	d.play(t, []scene{
		{"the network", inProject + "strict --allow a.example.com curl -sS https://a.example.com", 0, "this is a."},
		{"denials", inProject + `strict sh -c 'curl -s https://b.example.com; cat $MKNET_DENIALS' 2> /dev/null`, 0, "b.example.com"},
		{"the project", inProject + "strict sh -ec 'mkdir a b; echo kept > a/f; ln a/f b/; mv b a/'; cat a/b/f", 0, "kept"},
		{"a project in /tmp", "cd " + tmp + "; mknetd run --strict sh -c 'echo kept > new'; cat new", 0, "kept"},
		{"a project behind a link", inProject + "ln -s $PWD " + tmp + "/a:b; cd " + tmp + `/a:b; echo a.example.com > list
			npm_config_cache=$PWD/own strict -f $PWD/list sh -c 'mkdir $npm_config_cache; tamper list'; ls -d own; cat list; echo end`, 0, "own\na.example.com\nend"},
		{"runtime files", inProject + "XDG_RUNTIME_DIR=/run/dev strict sh -c 'touch $XDG_RUNTIME_DIR/lock'", 0, ""},
		{"named paths", inProject + `mkdir ~/.cache/tool; strict --allow-write ../other/file --allow-write ~/.cache/tool \
			sh -c 'echo kept | tee ../other/file > ~/.cache/tool/f'; cat ../other/file ~/.cache/tool/f`, 0, "kept\nkept"},
		{"private places", inProject + "TMPDIR=~ strict sh -ec 'mktemp; touch /dev/shm/x; ls /tmp | wc -l; echo b >> ~/.cache/file; cat ~/.cache/file'", 0, "\n1\na\nb\n"},
		{"no silent loss", inProject + "strict touch ~/.cargo/bin/new", 1, "--allow-write"},
		{"its own outputs", inProject + "strict sh -c 'echo one > /dev/stdout; echo two > /dev/fd/9' > ../out 9> ../ninth; cat ../out ../ninth", 0, "one\ntwo"},
		{"its input", inProject + "strict sh -c 'echo more >> /dev/stdin' < ../.profile", 2, "Permission denied"},
		// The host's writable mount is behind an inherited descriptor, so only Landlock guards that file.
		{"the size of its input", inProject + `strict perl -e 'truncate "/dev/stdin", 0 or die "$!"' < ../.profile`, 13, "Permission denied"},
		{"a new key", inProject + "mknetd run keyctl add user a b @u && strict keyctl add user a c @u", 1, "add_key: Function not implemented"},
		{
			"the user's keys", inProject + "mknetd run keyctl clear @u && strict keyctl clear @u",
			1, "Function not implemented",
		},
		{"a named pipe", inProject + "mkfifo ../pipe; strict sh -c ': <> ../pipe'", 2, "Permission denied"},
		{"a user namespace", inProject + "strict unshare -U true", 1, "not permitted"},
		{"shared memory", inProject + "[ $(strict readlink /proc/self/ns/ipc) != $(readlink /proc/self/ns/ipc) ]", 0, ""},
		{"the whole home", "mknetd run --strict true", 0, "whole home"},
	})
	keys := d.login(t)
	keys(inProject+"strict sh -c 'ls -r /dev/pts; stty size > $(tty); script -qc tty /dev/null > /dev/tty'\n", "ptmx\\s+24 100.*/dev/pts/0.*outer:")
}

func (d desk) testStrictSockets(t *testing.T) {
	d.do(t, "mkdir -p project .cache")
	var early, late []string
	for _, dir := range []string{inHostsTmp(t), d.home + "/.cache", d.home, d.home + "/project", "/run", "/run/service", "/etc"} {
		serveUnix(t, dir+"/early")
		early = append(early, dir+"/early")
		late = append(late, dir+"/late")
	}
	wantText(t, d.do(t, "mknetd run "+askUnix(early...)), early...)
	datagrams, err := net.ListenPacket("unixgram", d.home+"/datagrams")
	netlab.Must(t, err)
	defer datagrams.Close()
	netlab.Must(t, os.Chmod(d.home+"/datagrams", 0o666))
	const send = `perl -MSocket -e 'for (SOCK_DGRAM, SOCK_RAW) {
		socketpair A, B, AF_UNIX, $_, 0; send A, $ARGV[0], 0, pack_sockaddr_un "$ENV{HOME}/datagrams" }' `

	job := d.shell(t, "-c", inProject+`strict sh -c "$0" > reached`, `echo started >&2; read x
		until [ -e /run/late -a -e /etc/late ]; do sleep 0.02; done; `+send+"inside; "+askUnix(append(early, late...)...))
	in, await := watch(t, job)
	await("started")
	for _, path := range late {
		serveUnix(t, path)
	}
	in.Close()
	netlab.Must(t, job.Wait())
	if reached := d.do(t, send+"outside; cat project/reached"); reached != "" {
		t.Errorf("the command has reached:\n%s", reached)
	}
	first := make([]byte, 100)
	if n, _, err := datagrams.ReadFrom(first); string(first[:n]) != "outside" {
		t.Errorf("the first datagram is %q, %v", first[:n], err)
	}

	named := inProject + "ln -s early " + early[0] + ".link; strict --allow-socket " + early[0] + ".link --allow-socket ../.cache/early " + askUnix(early...)
	own := inProject + `strict perl -MIO::Socket::UNIX -e '$l = IO::Socket::UNIX->new(Local => "/tmp/s", Listen => 1); IO::Socket::UNIX->new("/tmp/s") or exit 9'`
	if abi, _ := landlock.LandlockGetABIVersion(); abi < 9 {
		d.play(t, []scene{{"this kernel refuses named ones", named, 125, "before Linux 7.1"}, {"and its own", own, 9, "own Unix sockets"}})
		return
	}
	wantText(t, d.do(t, named), early[:2]...)
	d.do(t, own)
}

func (d desk) testStrictGit(t *testing.T) {
	d.installTamper(t)
	d.do(t, `git config --global user.name dev; git config --global user.email dev@example.com
		git config --global protocol.file.allow always
		git init -q lib; git -C lib commit -q --allow-empty -m first
		git init -q repo; cd repo; git submodule -q add ../lib deep/lib; git commit -qm first; git clone -q ../lib beside
		mkdir .githooks; touch shared check; git config core.hooksPath .githooks; git config include.path ../shared
		ln -s ../../check .git/hooks/pre-push; git worktree add -q ../tree`)
	var controls []string
	for _, name := range strings.Fields(`.git/config .git/hooks .githooks shared check .git/modules/deep/lib/config
		.git/modules/deep/lib/hooks deep/lib/.git beside/.git/config .git/worktrees/tree/commondir ../tree/.git`) {
		controls = append(controls, d.home+"/repo/"+name)
	}
	all := strings.Join(controls, " ")
	before := snapshot(t, all)
	const strict = "cd repo; mknetd run --strict "
	d.play(t, []scene{
		{"tampering", strict + "tamper " + all + " .git .git/modules deep beside", 0, ""},
		{"from a worktree", "cd tree; mknetd run --strict --allow-write ../repo/.git sh -c 'tamper " + all + "; git commit --allow-empty -m second'", 0, "second"},
		{"work", strict + "sh -ec 'git switch -qc new; echo x > x; git add x; git stash -q; git stash pop -q; git commit -qm third; git gc -q'; git log -1", 0, "third"},
		{"another directory", strict + `sh -c 'git init -q --bare own; git -C own config core.fsmonitor job; echo ../own > .git/commondir'
			git config core.fsmonitor`, 1, `commondir" is new`},
	})
	if after := snapshot(t, all); after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
	d.play(t, []scene{{"a lifted guard", strict + "--allow-write beside/.git/config rm -rf beside", 0, ""}})
}

// plant gives a job the two ways to make git start a program, which then writes ~/planted.
const plant = `hook() { mkdir -p "$(dirname "$1")"; printf '#!/bin/sh\ntouch ~/planted\n' > "$1"; chmod +x "$1"; }
config() { hook own/pre-commit; printf '[core]\nhooksPath = own\n' >> $1; }
`

// The user's own git judges each case. Without --strict, each must start the job's program.
func (d desk) testStrictHooks(t *testing.T) {
	for name, c := range map[string]struct{ prepare, job string }{
		"no hooks yet":         {"rm -r .git/hooks", "hook .git/hooks/pre-commit"},
		"a missing hooksPath":  {"git config core.hooksPath .husky/_", "hook own/_/pre-commit; ln -s /proc/self/cwd/own .husky"},
		"a missing include":    {"git config includeIf.onbranch:*.path ../local", "config local"},
		"an included setting":  {`git config include.path ../a; echo '[Core] hooksPath = "h #k" # ours' > a; mkdir 'h #k'`, "hook 'h #k/pre-commit'"},
		"the user's setting":   {"export XDG_CONFIG_HOME=$PWD.xdg; mkdir -p $PWD.xdg/git; git config -f $PWD.xdg/git/config core.hooksPath h", "hook h/pre-commit"},
		"a linked hook":        {"git config core.hooksPath h; mkdir h; touch s; ln -s ../s h/pre-commit", "hook s"},
		"a worktree":           {"git config core.hooksPath h; git worktree add -q $PWD.tree -b new; cd $PWD.tree", "hook h/pre-commit"},
		"a hidden HEAD":        {"mv .git/HEAD .git/H", "mv .git/H .git/HEAD; config .git/config"},
		"a repository outside": {"", "cp -r .git/* .; rm .git/HEAD; config config; echo worktree = . >> config"},
	} {
		t.Run(name, func(t *testing.T) {
			script := `for start in env 'mknetd run --strict'; do cd $(mktemp -d -p ~); git init -q; git commit -q --allow-empty -m first
				` + c.prepare + `
				$start sh -c "$0; echo ran"; git commit -q --allow-empty -m second; rm ~/planted && echo planted; done; true`
			cmd := d.shell(t, "-c", script, plant+c.job)
			cmd.Env = append(cmd.Env, "GIT_AUTHOR_NAME=dev", "GIT_COMMITTER_NAME=dev", "EMAIL=dev@example.com")
			out, _ := wantStatus(t, cmd, 0)
			wantText(t, out, "ran", "planted", "ran")
		})
	}
}

// withoutLandlock runs its arguments as on a kernel without landlock_create_ruleset.
const withoutLandlock = `$f = pack "(SCCL)*", 0x20,0,0,0, 0x15,0,1,%d, 6,0,0,%d, 6,0,0,%d;
	$p = pack "Sx6P", 4, $f; syscall(%d, 1, 0, $p) == 0 or die $!; exec @ARGV`

func (d desk) testStrictRefusals(t *testing.T) {
	d.play(t, []scene{
		{"the root directory", "cd /; mknetd run --strict true", 125, "go to the project's directory"},
		{"a missing path", inProject + "strict --allow-write ../none true", 125, "make it first"},
		{"an empty path", inProject + "strict --allow-write '' true", 125, "needs a path"},
		{"without --strict", "mknetd run --allow-write . true", 125, "needs --strict"},
		{"a link of the last job", inProject + "strict ln -s ~/.profile left; strict --allow-write left true", 125, "a command can change"},
		{"the same for the report", inProject + "strict ln -s .git/config inner; strict --report inner true", 125, "a command can change"},
		{"a pipe for the report", inProject + "strict mkfifo fifo; strict --report fifo true", 125, "not a regular file"},
		{"a removed directory", "mkdir gone; cd gone; rmdir ../gone; mknetd run --strict true", 125, "has been removed"},
	})
	script := fmt.Sprintf(withoutLandlock, unix.SYS_LANDLOCK_CREATE_RULESET, unix.SECCOMP_RET_ERRNO|int(unix.ENOSYS), unix.SECCOMP_RET_ALLOW, unix.SYS_SECCOMP)
	_, messages := wantStatus(t, exec.Command("perl", "-e", script, d.Daemon, "run", "--strict", "true"), 125)
	netlab.Contains(t, messages, "CONFIG_SECURITY_LANDLOCK")
}
