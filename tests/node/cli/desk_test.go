package cli

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
)

// desk is a runner with an installed mknet and the user dev, who may use sudo, and has the program
// "tool" in ~/bin.
type desk struct {
	runner
	home string
}

const devID, devGroup = 41500, 41777 // /etc/group lacks the second one

func newDesk(t *testing.T) desk {
	r := newRunner(t)
	d := desk{r, r.Dir + "/home"}
	privateEtc(t)
	d.install(t)
	d.addUser(t)
	return d
}

func (d desk) addUser(t *testing.T) {
	netlab.Shell(t, fmt.Sprintf(`set -e; home=%s; id=%d; mkdir -p $home/bin
		echo dev:x:$id:$id::$home:/bin/bash >> /etc/passwd; echo dev:x:$id: >> /etc/group; echo 'dev:*:19000:0:99999:7:::' >> /etc/shadow
		echo 127.0.0.1 localhost $(uname -n) > /etc/hosts
		rm -f /etc/profile.d/* # they differ between machines
		echo 'PATH=~/bin:$PATH PS1=outer:' > $home/.profile
		printf '#!/bin/sh\necho my own\n' | tee $home/bin/tool > $home/bin/uname; chmod +x $home/bin/*; chown -R $id:$id $home`, d.home, devID))
	d.sudoers(t, "use_pty", "NOPASSWD:")
}

// install runs deploy/install.sh on the programs under test, and shows its two directories of
// programs in the private host. Only root can read the configuration, as after each installation.
func (d desk) install(t *testing.T) {
	netlab.Shell(t, fmt.Sprintf(`set -e; tree=$(cd ../../..; pwd); cd %s; mkdir archive
		ln -s "$tree"/* archive/; ln -sfn %q archive/bin
		DESTDIR=$PWD/installed archive/deploy/install.sh
		install -D -m 600 config.yaml /etc/mknetd/config.yaml`, d.Dir, filepath.Dir(d.Daemon)))
	for _, dir := range []string{"/usr/local/bin", "/usr/local/sbin"} {
		netlab.Must(t, unix.Mount(d.Dir+"/installed"+dir, dir, "", unix.MS_BIND, ""))
		t.Cleanup(func() { netlab.Must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	}
}

// noRacePause saves the second for which a program with the race detector waits at its end.
const noRacePause = "GORACE=atexit_sleep_ms=0"

func (d desk) sudoers(t *testing.T, options, tags string) {
	netlab.Must(t, os.WriteFile("/etc/sudo-variables", []byte(noRacePause+"\n"), 0o644))
	text := fmt.Sprintf("Defaults !syslog, !lecture, logfile=%s/sudo.log, loglinelen=0, %s\n", d.Dir, options) +
		"Defaults env_file=/etc/sudo-variables, secure_path=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin\n" +
		fmt.Sprintf("dev ALL=(ALL) %s ALL\n", tags)
	netlab.Must(t, os.WriteFile("/etc/sudoers", []byte(text), 0o440))
}

// shell is the user's login shell, which gets its PATH from /etc/profile.
func (d desk) shell(t *testing.T, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(within(t), "bash", append([]string{"--norc", "--login"}, args...)...)
	cmd.Cancel = func() error { return unix.Kill(-cmd.Process.Pid, unix.SIGKILL) } // its jobs hold the output
	cmd.Dir = d.home
	cmd.Env = []string{noRacePause, "HOME=" + d.home, "TERM=xterm", "CURL_CA_BUNDLE=" + d.Dir + "/site.crt"}
	user := &syscall.Credential{Uid: devID, Gid: devID, Groups: []uint32{devGroup}}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Credential: user}
	return cmd
}

// scene is a script of the user without a terminal, with its status and a part of its output.
type scene struct {
	name, script string
	status       int
	words        string
}

func (d desk) play(t *testing.T, scenes []scene) {
	for _, s := range scenes {
		t.Run(s.name, func(t *testing.T) {
			out, messages := wantStatus(t, d.shell(t, "-c", s.script), s.status)
			netlab.Contains(t, out+messages, s.words)
		})
	}
}
