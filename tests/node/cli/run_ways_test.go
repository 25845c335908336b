package cli

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
)

// serveUnix answers with its path, to all users. It replaces an earlier socket, as a restart does.
func serveUnix(t *testing.T, path string) {
	netlab.Must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	os.Remove(path)
	l, err := net.Listen("unix", path)
	netlab.Must(t, err)
	t.Cleanup(func() { l.Close() })
	netlab.Must(t, os.Chmod(path, 0o666))
	go answerAll(l, path+"\n")
}

func answerAll(l net.Listener, text string) {
	for c, err := l.Accept(); err == nil; c, err = l.Accept() {
		fmt.Fprint(c, text)
		c.Close()
	}
}

// askUnix returns a script that prints the answers of the sockets that it reaches.
func askUnix(paths ...string) string {
	return `perl -MIO::Socket::UNIX -e 'for (@ARGV) { $s = IO::Socket::UNIX->new($_) and print <$s> }' ` + strings.Join(paths, " ")
}

func wantText(t *testing.T, got string, lines ...string) {
	t.Helper()
	if want := strings.Join(lines, "\n") + "\n"; got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

// tidyRun removes all later entries of the private host's /run when the test ends.
func tidyRun(t *testing.T) {
	before, _ := filepath.Glob("/run/*")
	t.Cleanup(func() {
		after, _ := filepath.Glob("/run/*")
		for _, path := range after {
			if !slices.Contains(before, path) {
				os.RemoveAll(path)
			}
		}
	})
}

func TestRunHidesServices(t *testing.T) {
	r := newRunner(t)
	tidyRun(t)
	services := []string{
		"/run/dbus/system_bus_socket", "/run/docker.sock", "/run/containerd/containerd.sock", "/run/containerd/other.sock",
		"/run/podman/podman.sock", "/run/nscd/socket", "/run/systemd/resolve/io.systemd.Resolve", "/run/systemd/private",
		"/run/user/65534/bus", "/run/user/65534/systemd/private", "/run/user/65534/docker.sock", "/run/user/65534/podman/podman.sock",
	}
	others := []string{"/run/postgresql/.s.PGSQL.5432", "/run/systemd/journal/stdout", "/run/user/65534/keyring/ssh"}
	all := append(services, others...)
	for i, c := range []struct {
		name  string
		given []string
	}{{"they start during the job", nil}, {"they restart", nil}, {"two are given back", services[1:3]}} {
		var flags []string
		for _, path := range c.given {
			flags = append(flags, "--allow-socket", "/var"+path)
		}
		// The second marker is made after the job has seen the first, so the job has seen all before it.
		first := fmt.Sprint("/run/marker", i)
		cmd, _, out := r.begin(t, "for m in 1 2; do echo; until [ -e "+first+".$m ]; do sleep 0.02; done; done; "+askUnix(all...), flags...)
		for _, path := range all {
			serveUnix(t, path)
		}
		netlab.Must(t, os.WriteFile(first+".1", nil, 0o644))
		_, err := out.Read(make([]byte, 1))
		netlab.Must(t, err)
		netlab.Must(t, os.WriteFile(first+".2", nil, 0o644))
		t.Run(c.name, func(t *testing.T) { wantText(t, rest(t, out), append(append([]string{}, c.given...), others...)...) })
		netlab.Must(t, cmd.Wait())
	}
	t.Run("from the working directory", func(t *testing.T) {
		cmd := r.command(t, "sh", "-c", askUnix("docker.sock", "dbus/system_bus_socket", others[0]))
		cmd.Dir = "/run"
		out, _ := wantStatus(t, cmd, 0)
		wantText(t, out, others[0])
	})
	t.Run("in places that variables name", func(t *testing.T) {
		paths := []string{r.Dir + "/a,b", r.Dir + "/engine", r.Dir + "/xdg/podman/podman.sock", r.Dir + "/xdg/agent"}
		for _, path := range paths {
			serveUnix(t, path)
		}
		cmd := r.command(t, "sh", "-c", askUnix(paths...))
		cmd.Env = append(cmd.Env, "DBUS_SESSION_BUS_ADDRESS=unix:path="+r.Dir+"/a%2cb,guid=1", "DOCKER_HOST=unix://"+paths[1], "XDG_RUNTIME_DIR="+r.Dir+"/xdg")
		out, _ := wantStatus(t, cmd, 0)
		wantText(t, out, paths[3])
	})
	for path, words := range map[string]string{r.Socket: "its own policy", "/run/dbus": "is not a socket", "/run/none": "no such file"} {
		_, messages := r.want(t, 125, "--allow-socket", path, "true")
		netlab.Contains(t, messages, words)
	}
}

// privateEtc lets a test write to /etc.
func privateEtc(t *testing.T) {
	tidyRun(t)
	netlab.Shell(t, `mkdir -m 755 /run/etc /run/etc.work && mount -t overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/etc.work etc /etc &&
		rm -f /etc/resolv.conf && echo nameserver `+netlab.InternetAddr+` > /etc/resolv.conf`)
	t.Cleanup(func() { netlab.Must(t, unix.Unmount("/etc", unix.MNT_DETACH)) })
}

func TestRunKeepsItsDNSFiles(t *testing.T) {
	r := newRunner(t)
	privateEtc(t)
	netlab.Shell(t, "echo old > /etc/changes; touch /etc/goes; ln -s old /etc/link")
	cmd, _, out := r.begin(t, `files() { cat /etc/resolv.conf /etc/hosts /etc/nsswitch.conf; }; before=$(files); echo ready
		until grep -qs new /etc/link && [ ! -e /etc/goes ]; do sleep 0.02; done
		[ "$(files)" = "$before" ] && curl -sS https://a.example.com`, "--allow", "a.example.com")
	netlab.Shell(t, `cd /etc; for f in resolv.conf hosts changes; do { cat $f; echo '# new'; } > next; mv next $f; done; rm nsswitch.conf goes; ln -sf changes link`)
	wantText(t, rest(t, out), "this is a.example.com")
	netlab.Must(t, cmd.Wait())
}

func TestRunInheritsNoWayOut(t *testing.T) {
	r := newRunner(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	netlab.Must(t, err)
	defer l.Close()
	conn, err := net.Dial("tcp", l.Addr().String())
	netlab.Must(t, err)
	defer conn.Close()
	socket, err := conn.(*net.TCPConn).File()
	netlab.Must(t, err)
	defer socket.Close()

	t.Run("descriptors", func(t *testing.T) {
		cmd := r.command(t, "sh", "-c", "for n in 3 4 5 6 7; do [ ! -e /proc/self/fd/$n ] || echo $n; done")
		cmd.ExtraFiles = []*os.File{socket}
		add := func(fd int, err error) {
			netlab.Must(t, err)
			f := os.NewFile(uintptr(fd), "inherited")
			t.Cleanup(func() { f.Close() })
			cmd.ExtraFiles = append(cmd.ExtraFiles, f)
		}
		add(unix.Open("/run", unix.O_CLOEXEC, 0))
		add(unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0))
		for _, kind := range []int{unix.SOCK_DGRAM, unix.SOCK_STREAM} {
			pair, err := unix.Socketpair(unix.AF_UNIX, kind|unix.SOCK_CLOEXEC, 0)
			add(pair[0], err)
			defer unix.Close(pair[1])
		}
		out, messages := wantStatus(t, cmd, 0)
		wantText(t, out, "7")
		netlab.Contains(t, messages, "descriptor 3: a socket", "descriptor 4: a directory")
	})
	t.Run("a connection as input and output", func(t *testing.T) {
		peer, err := l.Accept()
		netlab.Must(t, err)
		defer peer.Close()
		fmt.Fprintln(peer, "hello")
		cmd := r.command(t, "sh", "-c", "head -1; stat -Lc %F /dev/stdin /dev/stdout /dev/stderr")
		cmd.Stdin, cmd.Stdout, cmd.Stderr = socket, socket, socket
		netlab.Must(t, cmd.Run())
		netlab.Must(t, conn.(*net.TCPConn).CloseWrite())
		wantText(t, rest(t, peer), "hello", "fifo", "fifo", "fifo")
	})
	t.Run("system calls", func(t *testing.T) {
		// No kernel has this type of key, so it would start no program on the machine.
		out, _ := r.want(t, 0, "perl", "-le", fmt.Sprintf(`socket(S, $_, 2, 0) or print $!+0 for %d, %d, %d; syscall(%d, 0, 0); print $!+0;
			$x = "none"; for $info ($x, 0) { syscall(%d, $x, $x, $info, 0); print $!+0 }`, unix.AF_INET, unix.AF_NETLINK, unix.AF_PACKET, unix.SYS_IO_URING_SETUP, unix.SYS_REQUEST_KEY))
		wantText(t, out, fmt.Sprintf("%d\n%d\n%d\n%d", unix.EAFNOSUPPORT, unix.ENOSYS, unix.EPERM, unix.ENOKEY))
	})
	t.Run("root's keyring", func(t *testing.T) {
		script := `key=$(keyctl add user test secret @s); keyctl print $key; "$@" sh -c "keyctl print $key; keyctl print \$(keyctl add user test own @s)"`
		out, _ := wantStatus(t, exec.Command("keyctl", append([]string{"session", "-", "sh", "-c", script, "sh"}, r.command(t).Args...)...), 0)
		wantText(t, out, "secret", "own")
	})
}

func TestRunKeepsToolsWorking(t *testing.T) {
	r := newRunner(t)
	for name, c := range map[string]struct{ script, want string }{
		"links":                {"cat /sys/class/net/eth0/operstate", "up"},
		"cgroups":              {"stat -fc %T /sys/fs/cgroup", strings.TrimSpace(netlab.Run(t, "stat", "-fc", "%T", "/sys/fs/cgroup"))},
		"ping":                 {"ping -c1 localhost | grep -o '1 received'", "1 received"},
		"bwrap":                {"bwrap --unshare-all --share-net --ro-bind / / --proc /proc --dev /dev curl -sS https://a.example.com", "this is a.example.com"},
		"bwrap with a network": {"bwrap --unshare-all --ro-bind / / --ro-bind /etc/passwd /etc/passwd id -un", "nobody"},
	} {
		t.Run(name, func(t *testing.T) {
			out, _ := r.want(t, 0, "--allow", "a.example.com", "sh", "-c", c.script)
			wantText(t, out, c.want)
		})
	}
}
