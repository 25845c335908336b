package cli

import (
	"bufio"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestRunAsYourself(t *testing.T) {
	d := newDesk(t)
	netlab.Must(t, os.WriteFile(d.Dir+"/roots", []byte("a.example.com\n"), 0o660))
	netlab.Shell(t, "echo "+netlab.InternetAddr+" own.test >> /etc/hosts")
	d.play(t, []scene{
		{"the same surroundings", `umask 7; ulimit -Sn 777; export ODD=$'\xff\n' HOME=/tmp; s='env -u _ -u SHLVL -u MKNET_DENIALS | sort; id; pwd; umask; ulimit -n; tool'; diff <(sh -c "$s") <(mknetd run sh -c "$s")`, 0, ""},
		{"a relative PATH", "PATH=bin:/usr/local/bin:/usr/bin mknetd run tool", 0, "my own"},
		{"input and status", "echo text | mknetd run sh -c 'cat - /dev/fd/9; exit 42' 9< <(echo ninth)", 42, "text\nninth"},
		{"lists", "mknetd run -f <(echo a.example.com) --allow b.example.com,c.example.com curl -sS https://{a,c}.example.com", 0, "this is a.example.com\nthis is c."},
		{"lists and the garbage collector", `export GOMEMLIMIT=1
			mknetd run -f <(sleep 1; echo a.example.com) -f <(echo b.example.com) true`, 0, ""},
		{"an SSH agent", `ssh-keygen -qt ed25519 -N '' -C my-key -f key; ssh-agent -a $PWD/agent sh -c 'ssh-add -q key; mknetd run ssh-add -l; ssh-agent -k'`, 0, "my-key"},
		{"the owner of reports", "mknetd run --report a true; sudo mknetd run --report b true; stat -c %U:%G a b", 0, "dev:dev\ndev:dev"},
		{"a report in a log", "{ echo one; mknetd run --report /dev/stdout echo two; } > log; cat log", 0, "one\ntwo\n{"},
		{"a report in a descriptor", "mknetd run --report /dev/fd/9 true 9> ninth && cat ninth", 0, `"denied": []`},
		{"a removed report", "mknetd run --report gone rm gone", 125, "removed or replaced"},
		{"a replaced report", "echo {} > other; mknetd run --report swapped mv other swapped", 125, "removed or replaced"},
		{"a report over the list", "echo a.example.com > list; mknetd run -f list --report ./list true || cat list", 0, "a.example.com"},
		{"a forgotten port of the host", "mknetd run curl -s localhost:5432", 7, "add --allow localhost:5432"},
		{"no hint towards a proxy", "https_proxy=localhost:3128 mknetd run curl -s https://a.example.com |& grep -c 'allow localhost:3128'", 1, "0"},
		{"another failure", `echo "<$(mknetd run --allow a.example.com sh -c 'curl -so /dev/null https://a.example.com; false' 2>&1)>"`, 0, "<>"},
		{"a flag for a value", "mknetd run --report $EMPTY --strict true", 125, "--report needs a value"},
		{"a file for a list", "mknetd run --deny known.txt true", 125, "$(cat known.txt)"},
		{"a list without quotes", "mknetd run --allow a.example.com b.example.com -- true", 127, "into quotes"},
		{"an array in a fence", "mknetd run -f <(printf '```json\n[\"a.example.com\"]\n```') curl -sS https://a.example.com", 0, "this is a."},
		{"a slip in a policy", `mknetd run -f <(printf 'ingress:\n- protocol: tcp\n- 0.0.0.0/0') true`, 125, "ingress[1]"},
		{"a list without names", "mknetd run --allow 192.0.2.1 curl -s https://a.example.com", 6, "--allow a.example.com"},
		{"a known port", `echo "<$(mknetd run --deny localhost:5432 curl -s localhost:5432 2>&1)>"`, 0, "<>"},
		{"audit and /etc/hosts", "mknetd run --audit curl -sk https://own.test", 0, "--allow own.test"},
		{"audit without a name", "mknetd run --audit --allow own.test curl -sk https://{own.test," + netlab.InternetAddr + "}", 0, "own.test:443/tcp"},
		{"a suggestion under --deny", `mknetd run --name job --allow '*' --deny b.example.com sh -c '
			curl -s https://b.example.com https://a.example.com > page; until [ -e seen ]; do sleep 0.02; done' &
			until [ -s page ]; do sleep 0.02; done; mknetd flows job --suggest -o yaml > wanted; touch seen; wait
			grep a.example wanted && ! grep b.example wanted`, 0, ""},
		{"an empty list", "mknetd run -f <(echo '# none yet') true", 125, "has no entry"},
		{"reading root's file", "mknetd run -f ../roots true", 125, "permission denied"},
		{"writing root's file", "ln -s ../roots link; mknetd run --report link true || sudo mknetd run --report link true", 125, "permission denied"},
		{"sudo reads root's file", "sudo mknetd run -f ../roots true", 0, ""},
		{"sudo hides a program", "sudo mknetd run tool", 127, "without sudo"},
		{"sudo changes a program", "sudo mknetd run uname", 0, "sudo has changed PATH"},
		{"another user", "mknetd run -u nobody sh -c 'id -G; echo $USER'", 0, "65534\nnobody"},
		{"no sudo", "PATH=/usr/local/bin mknetd run tool", 125, "install sudo"},
		{"sudo refuses", "setpriv --no-new-privs mknetd run tool", 125, "sudo has not started it"},
	})
	_, messages := d.want(t, 1, "touch", d.home+"/new")
	netlab.Contains(t, messages, "ran as nobody")
	d.want(t, 125, "--report", d.home+"/link", "true")

	d.sudoers(t, "!env_reset", "NOPASSWD:")
	for s, want := range map[syscall.Signal]string{unix.SIGTERM: "caught\n", unix.SIGINT: "caught\n", unix.SIGKILL: ""} {
		t.Run(s.String(), func(t *testing.T) {
			cmd := d.shell(t, "-c", `TOKEN=s3cret exec mknetd run sh -c 'trap "echo caught; exit" TERM INT; echo $TOKEN; sleep 600 & wait' s3cret`)
			pipe, err := cmd.StdoutPipe()
			netlab.Must(t, err)
			netlab.Must(t, cmd.Start())
			out := bufio.NewReader(pipe)
			line, _ := out.ReadString('\n')
			wantText(t, line, "s3cret")
			roots := netlab.Shell(t, fmt.Sprintf("for p in $(pgrep -u root -s %d); do cat /proc/$p/cmdline /proc/$p/environ; done; cat %s/sudo.log", cmd.Process.Pid, d.Dir))
			if !strings.Contains(roots, "mknetd-run") || strings.Contains(roots, "s3cret") {
				t.Errorf("root's processes and sudo's log have %q", roots)
			}
			netlab.Must(t, cmd.Process.Signal(s))
			if got, err := rest(t, out), cmd.Wait(); got != want {
				t.Errorf("output %q, %v", got, err)
			}
			d.WaitEmpty(t)
		})
	}
}

// login starts the user's shell in a terminal. The function types keys, and waits for new output.
func (d desk) login(t *testing.T) func(keys, pattern string) {
	term, shell := newTerminal(t), d.shell(t, "-i")
	netlab.Must(t, term.device.Chown(devID, -1))
	shell.Stdin, shell.Stdout, shell.Stderr, shell.SysProcAttr.Setctty = term.device, term.device, term.device, true
	netlab.Must(t, shell.Start())
	t.Cleanup(func() { _ = shell.Process.Signal(unix.SIGHUP); _ = shell.Wait(); d.WaitEmpty(t) })
	term.await(t, "outer:")
	return func(keys, pattern string) {
		t.Helper()
		term.mu.Lock()
		term.output = nil
		term.mu.Unlock()
		term.press(t, keys)
		term.await(t, "(?s)"+pattern)
	}
}

func TestRunInATerminal(t *testing.T) {
	suite.Slow(t)
	d := newDesk(t)
	const ctrlC, ctrlZ, stopped = "\x03", "\x1a", "Stopped.*outer:"
	// Node stops only its own process, and vim its group.
	const stopsItself = `perl -le 'print 6*7; while (<>) { chomp; kill $_, $$; print "back" x 2 }'` + "\n"
	for _, option := range []string{"use_pty", "!use_pty"} {
		d.sudoers(t, option, "NOPASSWD:")
		for name, steps := range map[string][][2]string{
			"vim":             {{"vim.tiny -u NONE\n", "~  "}, {ctrlZ, stopped}, {"fg\n", "~  "}, {ctrlZ, stopped}, {"fg\n", "~  "}, {":q\n", "outer:"}},
			"stops itself":    {{stopsItself, "42"}, {"TSTP\n", stopped}, {"fg\n", "backback"}, {"STOP\n", stopped}, {"fg\n", "backback"}, {ctrlC, "outer:"}, {"echo $?\n", "130"}},
			"a plain program": {{`perl -le '$SIG{CONT} = sub { print 6*8 }; print 6*7; sleep 1 while 1'` + "\n", "42"}, {ctrlZ, stopped}, {"fg\n", "48"}, {ctrlC, "outer:"}},
			"an inner shell":  {{"env PS1='in$((1)):' bash --norc\n", "in1:"}, {"suspend\n", stopped}, {"fg\n", "in1:"}, {"echo $((6*7))\n", "42.*in1:"}, {"exit\n", "outer:"}},
			"the device":      {{"sh -c 'stty size > /dev/stderr'\n", "24 100.*outer:"}},
			"Ctrl-C counts once": {
				{`perl -le '$SIG{INT} = sub { $n++ }; print 6*7; sleep 1 until $n; sleep 1; print "got $n"'` + "\n", "42"}, {ctrlC, "got 1.*outer:"},
			},
		} {
			for _, start := range []string{"mknetd run ", "sudo mknetd run "} {
				if name == "the device" && start != "mknetd run " {
					continue // the terminal of a typed sudo is root's
				}
				t.Run(option+"/"+strings.Fields(start)[0]+"/"+name, func(t *testing.T) {
					keys := d.login(t)
					keys(start, "run ")
					for _, step := range steps {
						keys(step[0], step[1])
					}
				})
			}
		}
	}
	t.Run("a password", func(t *testing.T) {
		d.sudoers(t, "use_pty", "")
		netlab.Shell(t, "echo dev:sesame | chpasswd -c SHA256")
		keys := d.login(t)
		keys("mknetd run -p wrong tool\n", "write PORT.*outer:")
		keys("mknetd run tool\n", "password for dev")
		keys(ctrlC, "outer:")
		keys("mknetd run tool\n", "password for dev")
		keys("sesame\n", "my own.*outer:")
	})
}
