package cli

import (
	"crypto/ed25519"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/crypto/ssh"

	"mknet/tests/lab/netlab"
)

// TestRunOnADesktop shares one node between the cases about the user's files and daemons.
func TestRunOnADesktop(t *testing.T) {
	d := newDesk(t)
	t.Run("lists stay", d.testListsStay)
	t.Run("runtime directory", d.testRuntimeDirectory)
	t.Run("SSH masters", d.testSSHMasters)
	t.Run("the user's tmux", d.testUsersTmux)
	t.Run("other daemons", d.testOtherDaemons)
	t.Run("strict writes", d.testStrictWrites)
	t.Run("strict sockets", d.testStrictSockets)
	t.Run("strict own sockets", d.testStrictOwnSockets)
	t.Run("strict home", d.testStrictHome)
	t.Run("strict hiding", d.testStrictHiding)
	t.Run("strict bounds", d.testStrictBounds)
	t.Run("strict git", d.testStrictGit)
	t.Run("strict everyday git", d.testStrictEverydayGit)
	t.Run("strict hooks", d.testStrictHooks)
	t.Run("strict only copies", d.testOnlyCopiesStay)
	t.Run("strict store", d.testStore)
	t.Run("strict whole repositories", d.testWholeRepositories)
	t.Run("strict second writer", d.testSecondWriter)
	t.Run("strict user's git", d.testUsersGit)
	t.Run("strict late secrets", d.testLateSecrets)
	t.Run("strict replaced links", d.testReplacedLinks)
	t.Run("strict tools with hooks", d.testToolsWithHooks)
	t.Run("strict advice", d.testAdvice)
	t.Run("strict idle", d.testIdleSandbox)
	t.Run("strict refusals", d.testStrictRefusals)
	t.Run("no capabilities", func(t *testing.T) {
		_, messages := wantStatus(t, exec.Command("setpriv", "--bounding-set", "-sys_admin", d.Daemon, "run", "true"), 125)
		netlab.Contains(t, messages, "CAP_SYS_ADMIN", "container")
	})
}

// TestRunOnADesktopWithTools has more groups, in a host and a time limit of their own.
func TestRunOnADesktopWithTools(t *testing.T) {
	d := newDesk(t)
	t.Run("strict private saves", d.testSavedChangesArePrivate)
	t.Run("strict saved tmp", d.testSavedTmp)
	t.Run("strict same file", d.testSameFile)
	t.Run("strict own FUSE", d.testOwnFUSE)
	t.Run("strict worktree commands", d.testWorktreeCommands)
	t.Run("strict dropped filters", d.testDroppedFilters)
	t.Run("strict leftovers", d.testLeftovers)
	t.Run("strict false warnings", d.testNoFalseWarnings)
	t.Run("strict status programs", d.testStatusPrograms)
	t.Run("strict linked secrets", d.testLinkedSecrets)
	t.Run("strict waiting programs", d.testWaitingPrograms)
}

// TestRunInOrdinaryProjects has the cases in which run must tell secrets from settings, and give advice.
func TestRunInOrdinaryProjects(t *testing.T) {
	d := newDesk(t)
	t.Run("strict settings files", d.testSettingsFiles)
	t.Run("strict generated projects", d.testGeneratedProjects)
	t.Run("strict generated neighbours", d.testGeneratedNeighbours)
	t.Run("strict other repositories", d.testOtherRepositories)
	t.Run("strict given folders", d.testGivenFolders)
	t.Run("strict places outside the home", d.testPlacesOutsideTheHome)
	t.Run("strict shown secrets", d.testShownSecrets)
	t.Run("strict pasted advice", d.testPastedAdvice)
	t.Run("strict whole work trees", d.testWholeWorkTrees)
}

// TestRunOnADesktopByDefault has the cases in which the user gives no flag but --strict.
func TestRunOnADesktopByDefault(t *testing.T) {
	d := newDesk(t)
	t.Run("strict hiding by default", d.testDefaultSecrets)
	t.Run("strict servers of tools", d.testServersOfTools)
	t.Run("strict secrets of git", d.testSecretsOfGit)
	t.Run("strict secrets beside the project", d.testSecretsBesideTheProject)
	t.Run("strict writable secrets", d.testWritableSecrets)
	t.Run("strict read-only git", d.testReadOnlyGit)
	t.Run("strict named repositories", d.testNamedRepositories)
	t.Run("strict folders", d.testFolders)
}

// do runs a script of the user that must succeed, and returns its output.
func (d desk) do(t *testing.T, script string) string {
	t.Helper()
	out, _ := wantStatus(t, d.shell(t, "-ec", script), 0)
	return out
}

// tamper tries each way to change each of its arguments, or to put something in their place.
const tamper = `#!/bin/bash
exec 2> /dev/null
for path; do
	echo b.example.com >> $path; touch $path/new; chmod 777 $path; touch -d @1 $path
	perl -e 'truncate shift, 0' $path; sed -i s/a/b/ $path
	ln $path hard && echo b.example.com >> hard
	ln -s $path soft && echo b.example.com >> soft
	echo b.example.com >> /proc/self/root$(realpath $path)
	perl -e '$p = shift; rename $p, "$p.old"; unlink $p; rmdir $p' $path
	echo b.example.com > next; mv -T next $path
	rm -f hard soft next
done
`

func (d desk) installTamper(t *testing.T) {
	netlab.Must(t, os.WriteFile(d.home+"/bin/tamper", []byte(tamper), 0o755))
}

func (d desk) testListsStay(t *testing.T) {
	d.installTamper(t)
	for _, mode := range []string{"--strict=false", "--strict"} {
		prepare := `cd $(mktemp -d -p .); mkdir -p real/ci; echo a.example.com > real/ci/list; ln -s real link
			run() { mknetd run ` + mode + ` -f link/ci/list "$@"; }; `
		d.play(t, []scene{
			{mode + " each step of the path", prepare + `echo "<$(run tamper link/ci/list real/ci real link $PWD 2>&1; cat $PWD/link/ci/list)>"
				run curl -s https://b.example.com`, 6, "<a.example.com>"},
			{mode + " its neighbours move", prepare + `run perl -e 'open F, ">x"; link "x", "real/y" and rename "x", "real/ci/z" or die $!'`, 0, ""},
			{mode + " the user edits it", prepare + `run sh -c 'touch up; until [ -e go -a ! -w real/ci/list ]; do sleep 0.02; done; tamper real/ci/list' &
				until [ -e up ]; do sleep 0.02; done; sed -i s/^a/c/ real/ci/list; touch go; wait; cat real/ci/list`, 0, "c.example.com\nmknetd: warning: \"link/ci/list\" has changed"},
		})
	}
	d.play(t, []scene{
		{"control", "echo a.example.com > free; mknetd run tamper free; cat free", 0, "b.example.com"},
		{"a descriptor", "echo a.example.com > in; mknetd run -f /dev/fd/5 tamper in 5< in; grep -c b in", 1, "0"},
		{"an older hard link", "echo a.example.com > one; ln one two; mknetd run -f one tamper two", 0, `"one" has changed`},
	})
}

func (d desk) testRuntimeDirectory(t *testing.T) {
	dir := fmt.Sprint("/run/user/", devID)
	netlab.Shell(t, fmt.Sprintf("install -d -m 700 -o dev -g dev %s", dir))
	d.play(t, []scene{
		{"new files stay", "cd " + dir + `; ln -s old link
			mknetd run sh -c 'echo one > -file; mkdir -m 700 dir; echo two > dir/file; ln -sf dir/file link; touch $(seq 600)'
			cat ./-file link; stat -c '%U %a' dir; rm $(seq 600)`, 0, "one\ntwo\ndev 700"},
		{"a service's place", "cd " + dir + "; mknetd run sh -c 'mkdir systemd; echo unit > systemd/x'; echo $?; cat .mknet-*/systemd/x", 0, "125\nunit"},
		{"a second writer", "cd " + dir + `; mknetd run sh -c 'echo job > both; : > ~/wrote; until [ -e ~/too ]; do sleep 0.02; done' &
			until [ -e ~/wrote ]; do sleep 0.02; done; echo user > both; : > ~/too; wait $!; echo $?; cat both .mknet-*/both`, 0, "125\nuser\njob"},
		{"nothing reaches a service", "test -e " + dir + "/systemd", 1, ""},
	})
}

// serveSSH counts the sessions that clients ask for, and refuses them.
func serveSSH(t *testing.T, l net.Listener) *atomic.Int32 {
	key, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	netlab.Must(t, err)
	config := &ssh.ServerConfig{NoClientAuth: true}
	config.AddHostKey(key)
	var sessions atomic.Int32
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			_, channels, requests, err := ssh.NewServerConn(conn, config)
			if err != nil {
				continue
			}
			go ssh.DiscardRequests(requests)
			go func() {
				for c := range channels {
					sessions.Add(1)
					_ = c.Reject(ssh.Prohibited, "counted")
				}
			}()
		}
	}()
	return &sessions
}

// listenOutside listens on a port of the internet.
func (r runner) listenOutside(t *testing.T, port int) net.Listener {
	var l net.Listener
	var err error
	r.Internet.Do(t, func() { l, err = net.Listen("tcp", fmt.Sprint(":", port)) })
	netlab.Must(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func (d desk) testSSHMasters(t *testing.T) {
	sessions := serveSSH(t, d.listenOutside(t, 22))
	d.do(t, `mkdir -m 700 .ssh 'any place'; printf '%s\n' 'HostName `+netlab.InternetAddr+`' 'ControlMaster auto' \
		'ControlPath "~/any place/%n"' 'StrictHostKeyChecking no' > .ssh/config; ssh -fN early &> /dev/null`)
	defer d.do(t, "ssh -O exit early; ssh -O exit late")
	d.do(t, `mknetd run sh -c 'ssh early true; touch up; until [ -e any*/late -a ! -S any*/late ]; do sleep 0.02; done; ssh late true' &
		until [ -e up ]; do sleep 0.02; done; ssh -fN late &> /dev/null; wait`)
	if got := sessions.Load(); got != 0 {
		t.Errorf("a job that is allowed nothing has asked for %d sessions", got)
	}
	for _, flags := range []string{"--allow-socket any*/early", "--allow " + netlab.InternetAddr + ":22"} {
		wantStatus(t, d.shell(t, "-c", "mknetd run "+flags+" ssh early true"), 255)
		if got := sessions.Swap(0); got != 1 {
			t.Errorf("with %s, the server has seen %d sessions", flags, got)
		}
	}
}

func (d desk) testOtherDaemons(t *testing.T) {
	gnupg := fmt.Sprint("/run/user/", devID, "/gnupg/")
	hidden := []string{gnupg + "S.dirmngr", gnupg + "d.hash/S.dirmngr", d.home + "/.gnupg/S.dirmngr", d.home + "/.ssh/forwarded"}
	open := []string{gnupg + "S.gpg-agent", d.home + "/.ssh/agent/s.1"}
	for _, name := range strings.Fields(`tmux-1/default tmux-1/work screen/S-dev/7.pts-0 .screen/7.work zellij/0.40/a
		sway-ipc.1.2.sock i3/ipc-socket.7 hypr/a/.socket.sock mykitty-7 wezterm/gui-sock-7 vscode-ipc-7.sock emacs/server
		nvim.7.0 kakoune/7 dev-state/sock nix/daemon-socket/socket editor own-tmux`) {
		hidden = append(hidden, d.home+"/rt/"+name)
	}
	for _, name := range strings.Fields(`.X11-unix/X0 wayland-0 pulse/native pipewire-0 vscode-git-7.sock
		kitty/app/.s.PGSQL.5432 emacs-notes/redis.sock`) {
		open = append(open, d.home+"/rt/"+name)
	}
	for _, path := range append(hidden, open...) {
		serveUnix(t, path)
	}
	const run = "NVIM=~/rt/editor TMUX=~/rt/own-tmux,7,0 mknetd run "
	out, messages := wantStatus(t, d.shell(t, "-c", run+askUnix(append(hidden, open...)...)), 0)
	wantText(t, out+messages, open...)
	wantText(t, d.do(t, run+"--allow-socket ~/rt/editor "+askUnix(hidden...)), d.home+"/rt/editor")
}

func (d desk) testUsersTmux(t *testing.T) {
	d.tell(t, []story{{"only with the flag from the note", `export TMUX_TMPDIR=$top
		tmux -f /dev/null new-session -d sleep 600; trap 'tmux kill-server; cat $said >&2' EXIT
		mknetd run tmux run-shell "touch $top/outside" 2> $said || echo refused; [ ! -e $top/outside ]
		mknetd run $(grep -o -- '--allow-socket .*' $said) tmux run-shell "touch $top/outside"; ls $top | grep outside
		mknetd run tmux -L own -f /dev/null start-server ';' display-message -p own`, "refused outside own"}})
}
