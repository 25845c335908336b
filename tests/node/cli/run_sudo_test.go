package cli

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
)

// olderSudo has no -N, like sudo-rs and sudo before 1.9.12.
const olderSudo = `#!/bin/sh
[ "$1" != -N ] || { echo "sudo: invalid option -- 'N'" >&2; exit 1; }
exec /usr/bin/sudo "$@"
`

func TestUserWithAPassword(t *testing.T) {
	d := newDesk(t)
	d.sudoers(t, "use_pty", "")
	netlab.Shell(t, "echo dev:sesame | chpasswd -c SHA256")
	netlab.Must(t, os.WriteFile(d.home+"/bin/askpass", []byte("#!/bin/sh\necho sesame\n"), 0o755))

	t.Run("tickets", d.testTickets)
	t.Run("tickets of an older sudo", func(t *testing.T) {
		netlab.Must(t, os.WriteFile(d.home+"/bin/sudo", []byte(olderSudo), 0o755))
		defer os.Remove(d.home + "/bin/sudo")
		d.testTickets(t)
	})
	t.Run("other commands", d.testOtherCommands)
	d.sudoers(t, "use_pty", "NOPASSWD:")
	t.Run("root opens no file", d.testRootOpensNoFile)
	t.Run("surroundings", d.testSurroundings)
}

func (d desk) testTickets(t *testing.T) {
	keys := d.login(t)
	for command, output := range map[string]string{"run tool": "my own", "endpoints -o json": `\[\]`} {
		keys("mknetd "+command+"\n", "password for dev")
		keys("sesame\n", output+".*outer:")
		keys("sudo -n id -u\n", "password is required.*outer:")
	}

	const ticket = "echo sesame | sudo -S -p '' -v; "
	d.play(t, []scene{
		{"a script's ticket", ticket + "echo in | mknetd run sh -c 'cat >&2; exit 42'; echo status $? >&2", 0, "in\nstatus 42"},
		{"status 0", ticket + "mknetd run true && mknetd endpoints && echo both", 0, "both"},
		{"a failure of run", ticket + "mknetd run -f none true; exit $?", 125, "no such file"},
		{"a signal", ticket + `mknetd run sh -c "touch $$; exec sleep 600" &
			until [ -e $$ ]; do sleep 0.02; done; kill $!; wait $!`, 143, ""},
		{"exec", ticket + "exec mknetd run tool", 0, "my own"},
		{"no ticket", "mknetd run tool; exit $?", 125, "no terminal to ask for a password"},
		{"askpass", "SUDO_ASKPASS=~/bin/askpass mknetd run tool && sudo -n true; exit $?", 1, "my own\nsudo: a password is"},
	})
}

func (d desk) testOtherCommands(t *testing.T) {
	job, in, out := d.begin(t, "echo; read x; curl -sS https://b.example.com", "--name", "job", "--allow", "a.example.com")
	const ticket = "echo sesame | sudo -S -p '' -v; "
	netlab.Must(t, os.WriteFile(d.Dir+"/roots", []byte("c.example.com\n"), 0o600))
	d.play(t, []scene{
		{"endpoints", ticket + "mknetd endpoints", 0, "job"},
		{"top", ticket + "mknetd top | grep -m1 job", 0, "job"},
		{"trace", ticket + "mknetd trace job " + netlab.InternetAddr + ":80; exit $?", 1, "DROPPED"},
		{"flows", ticket + "mknetd flows job", 0, ""},
		{"policy allow", ticket + "mknetd policy allow job -f <(echo b.example.com) https://u:s3cret@d.example.com", 0, "changed"},
		{"root's file", ticket + "mknetd policy allow job -f ../roots", 2, "permission denied"},
		{"a file for a name", ticket + "mknetd policy allow job list.txt", 2, "or use -f"},
		{"no password", "mknetd flows", 3, "flows needs root"},
		{"completion does not ask", "mknetd __complete endpoints '' |& grep -c sudo", 1, "0"},
		{"not from inside", ticket + "mknetd run mknetd policy allow job c.example.com", 3, "start it outside"},
	})
	in.Close()
	wantText(t, rest(t, out), "this is b.example.com")
	netlab.Must(t, job.Wait())
	if log := netlab.Run(t, "cat", d.Dir+"/sudo.log"); strings.Contains(log, "s3cret") || !strings.Contains(log, "policy allow") {
		t.Errorf("sudo's log must have the command, and not its arguments:\n%s", log)
	}

	keys := d.login(t)
	keys("mknetd top\n", "password for dev")
	keys("sesame\n", "NAME")
	keys("q", "outer:")
	keys("set -b; mknetd run tool &\n", "type fg.*Stopped")
	keys("fg\n", "password for dev")
	keys("sesame\n", "my own.*outer:")
}

// The sysctl belongs to the private host. Unlike a file, it asks for the effective user.
func (d desk) testRootOpensNoFile(t *testing.T) {
	const key = "/proc/sys/net/ipv4/tcp_fastopen_key"
	netlab.Shell(t, fmt.Sprintf("cd %s; mkdir -m 700 closed; cp config.yaml closed/; echo before > closed/target", d.Dir))
	d.play(t, []scene{
		{"a list", "mknetd run -f " + key + " true", 125, "permission denied"},
		{"a report", "ln -s " + key + " key; mknetd run --report key true", 125, "open key: permission denied"},
		{"a report after sudo", "sudo mknetd run --report key true", 125, "open key: permission denied"},
		{"a configuration", "mknetd run --config ../closed/config.yaml true", 125, "permission denied"},
		{"the host's configuration", "ln -s ../closed dir; mknetd run --config /etc/mknetd/config.yaml true", 0, ""},
	})
	_, messages := d.want(t, 125, "--report", d.home+"/dir/target", "true")
	netlab.Contains(t, messages, "a symbolic link of user")
	netlab.Contains(t, netlab.Run(t, "cat", d.Dir+"/closed/target"), "before")
	d.want(t, 0, "--report", "/var/run/report", "true") // root's own link
}

func (d desk) testSurroundings(t *testing.T) {
	netlab.Must(t, os.WriteFile("/etc/security/limits.d/test.conf", []byte("root - priority 9\nroot soft stack 999\n"), 0o644))
	d.letPAMMoveSudo(t)
	// sudo lowers the hard limit of core files, which root may not raise in a container.
	const same = `s='grep -v core /proc/self/limits; cat /proc/self/personality /proc/self/cgroup; nice; grep SigIgn /proc/self/status'
		diff <(%[1]s sh -c "$s") <(%[1]s mknetd run sh -c "$s")`
	d.play(t, []scene{
		{"limits", "ulimit -S -s 4000 -f 50000 -l 32; ulimit -t 900 -u 3000; " + fmt.Sprintf(same, ""), 0, ""},
		{"wrappers", fmt.Sprintf(same, "nohup nice -n 3 setarch -R"), 0, ""},
		{"a script without #!", "echo 'echo got $1' > plain; chmod +x plain; mknetd run ./plain it", 0, "got it"},
	})
}

// letPAMMoveSudo puts each sudo into another cgroup, as pam_systemd does for a service.
func (d desk) letPAMMoveSudo(t *testing.T) {
	const tree = "/run/cgroups"
	netlab.Shell(t, "mkdir "+tree+" && mount -t cgroup2 none "+tree)
	t.Cleanup(func() { netlab.Must(t, unix.Unmount(tree, unix.MNT_DETACH)) })
	group, err := os.MkdirTemp(tree, "mknet-test-")
	netlab.Must(t, err)
	t.Cleanup(func() { netlab.Must(t, os.Remove(group)) })
	netlab.Must(t, os.WriteFile("/etc/move", []byte("#!/bin/sh\necho $PPID > "+group+"/cgroup.procs\n"), 0o755))
	netlab.Shell(t, "echo session required pam_exec.so seteuid type=open_session /etc/move >> /etc/pam.d/sudo")
	d.play(t, []scene{{"control", "sudo cat /proc/self/cgroup", 0, "mknet-test-"}})
}
