package api_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/api"
	"mknet/spec/client"
	"mknet/tests/lab/suite"
)

func listen(t *testing.T, socket string, gid int) (*api.Server, error) {
	t.Helper()
	srv, err := api.New(api.Config{
		Parts:     partsOf(&fake{}),
		Log:       slog.New(slog.DiscardHandler),
		Socket:    socket,
		SocketGID: gid,
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := srv.Listen(t.Context()); err != nil {
		return nil, err
	}
	t.Cleanup(func() {
		if err := srv.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	return srv, nil
}

func TestSocketModes(t *testing.T) {
	suite.Root(t)
	old := unix.Umask(0)
	defer unix.Umask(old)
	for _, c := range []struct {
		name      string
		umask     int
		gid       int
		mode, dir os.FileMode
	}{
		{"root only", 0, -1, 0o600, 0o700},
		{"root only, tight umask", 0o777, -1, 0o600, 0o700},
		{"with a group", 0o077, 4242, 0o660, 0o710},
	} {
		t.Run(c.name, func(t *testing.T) {
			base := t.TempDir()
			if err := os.Chmod(base, 0o755); err != nil {
				t.Fatal(err)
			}
			if c.umask == 0o777 { // this umask would make a folder without access
				if err := os.Mkdir(filepath.Join(base, "run"), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			unix.Umask(c.umask)
			defer unix.Umask(0)
			path := filepath.Join(base, "run", "mknetd.sock")
			srv, err := listen(t, path, c.gid)
			if err != nil {
				t.Fatal(err)
			}
			for p, want := range map[string]os.FileMode{path: c.mode, filepath.Dir(path): c.dir} {
				fi, err := os.Lstat(p)
				if err != nil {
					t.Fatal(err)
				}
				st := fi.Sys().(*syscall.Stat_t)
				if fi.Mode().Perm() != want || st.Uid != 0 || c.gid >= 0 && int(st.Gid) != c.gid {
					t.Errorf("%s: mode %o uid %d gid %d, want mode %o", p, fi.Mode().Perm(), st.Uid, st.Gid, want)
				}
			}
			if err := srv.Close(); err != nil {
				t.Error(err)
			}
			if _, err := os.Lstat(path); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("the socket is left: %v", err)
			}
		})
	}
}

func TestSocketPlacesThatAreRefused(t *testing.T) {
	suite.Root(t)
	for _, c := range []struct {
		name string
		make func(t *testing.T, dir string) string // returns the socket path
		want string
	}{
		{"relative", func(*testing.T, string) string { return "a.sock" }, "absolute path"},
		{"not clean", func(_ *testing.T, d string) string { return d + "/../" + filepath.Base(d) + "/s" }, "absolute path without"},
		{"too long", func(_ *testing.T, d string) string { return d + "/" + strings.Repeat("a", 107) }, "invalid argument"},
		{"no folder", func(_ *testing.T, d string) string { return d + "/a/b/s" }, "no such file"},
		{"symlink in its place", func(t *testing.T, d string) string {
			link(t, d+"/elsewhere", d+"/s")
			return d + "/s"
		}, "not a socket"},
		{"dangling symlink in its place", func(t *testing.T, d string) string {
			link(t, "/nowhere", d+"/s")
			return d + "/s"
		}, "not a socket"},
		{"symlink as folder", func(t *testing.T, d string) string {
			mkdir(t, d+"/real", 0o700)
			link(t, d+"/real", d+"/l")
			return d + "/l/s"
		}, "symbolic link"},
		{"folder of another user", func(t *testing.T, d string) string {
			mkdir(t, d+"/f", 0o700)
			if err := os.Chown(d+"/f", 65534, 65534); err != nil {
				t.Fatal(err)
			}
			return d + "/f/s"
		}, "user 65534"},
		{"folder that others may write", func(t *testing.T, d string) string {
			mkdir(t, d+"/f", 0o777)
			return d + "/f/s"
		}, "writable by others"},
		{"sticky folder that others may write", func(t *testing.T, d string) string {
			mkdir(t, d+"/f", 0o777|os.ModeSticky)
			return d + "/f/s"
		}, "writable by others"},
		{"folder above that others may write", func(t *testing.T, d string) string {
			mkdir(t, d+"/f", 0o777)
			mkdir(t, d+"/f/g", 0o700)
			return d + "/f/g/s"
		}, "writable by others"},
		{"a file", func(t *testing.T, d string) string {
			if err := os.WriteFile(d+"/s", []byte("keep"), 0o600); err != nil {
				t.Fatal(err)
			}
			return d + "/s"
		}, "not a socket"},
		{"a daemon that lives", func(t *testing.T, d string) string {
			l, err := net.Listen("unix", d+"/s")
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = l.Close() })
			return d + "/s"
		}, "only one mknetd may run"},
	} {
		t.Run(c.name, func(t *testing.T) {
			path := c.make(t, t.TempDir())
			before, _ := os.Lstat(path)
			_, err := listen(t, path, -1)
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Fatalf("got %v, want %q", err, c.want)
			}
			if after, _ := os.Lstat(path); before != nil && (after == nil || !os.SameFile(before, after)) {
				t.Error("what was there has been touched")
			}
		})
	}
}

func link(t *testing.T, to, from string) {
	t.Helper()
	if err := os.Symlink(to, from); err != nil {
		t.Fatal(err)
	}
}

func mkdir(t *testing.T, dir string, mode os.FileMode) {
	t.Helper()
	if err := errors.Join(os.Mkdir(dir, 0o700), os.Chmod(dir, mode)); err != nil {
		t.Fatal(err)
	}
}

// A server replaces the socket of a killed daemon. At its end it does not remove the
// socket of a later one.
func TestStaleSocket(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	dead, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	dead.SetUnlinkOnClose(false)
	if err := dead.Close(); err != nil {
		t.Fatal(err)
	}
	first, err := listen(t, path, -1)
	if err != nil {
		t.Fatalf("beside a stale socket: %v", err)
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if _, err := listen(t, path, -1); err != nil {
		t.Fatal(err)
	}
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Lstat(path); err != nil {
		t.Errorf("the later daemon's socket is gone: %v", err)
	}
}

// callAs makes this test binary ask for mknetd's health, or send its last argument, and
// print the answer.
const callAs = "call-as"

func callAsMain(socket string) {
	conn, err := net.Dial("unix", socket)
	if err != nil {
		_, _ = io.WriteString(os.Stdout, err.Error())
		return
	}
	request := "GET /v1/daemon/health HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
	if len(os.Args) > 3 {
		request = os.Args[3]
	}
	_, _ = io.WriteString(conn, request)
	_, _ = io.Copy(os.Stdout, conn)
}

// Connections of other users do not use up the places of root.
func TestPlacesOfRoot(t *testing.T) {
	suite.Root(t)
	const gid, conns = 4242, 3
	base, err := os.MkdirTemp("/run", "places-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(base) })
	s := serve(t, &fake{}, func(cfg *api.Config) {
		cfg.SocketGID, cfg.Socket, cfg.Limits = gid, filepath.Join(base, "run", "s"), api.Limits{Conns: conns}
	})
	if err := os.Chmod(base, 0o755); err != nil {
		t.Fatal(err)
	}
	idle := exec.Command("/proc/self/exe", holdAs, s.socket, itoa(conns))
	idle.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: gid}}
	in, err := idle.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := idle.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := idle.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = errors.Join(in.Close(), idle.Wait()) }()
	if text, err := bufio.NewReader(out).ReadString('\n'); text != "200 OK\n" {
		t.Fatalf("the member's last connection: %q, %v", text, err)
	}
	if err := add(s.client(t)); err != nil {
		t.Errorf("root's ADD: %v", err)
	}
	another := exec.Command("/proc/self/exe", callAs, s.socket)
	another.SysProcAttr = idle.SysProcAttr
	if text, err := another.Output(); !strings.Contains(string(text), "429 Too Many") {
		t.Errorf("the member's next connection: %q, %v", text, err)
	}
}

// holdAs makes this test binary keep connections open until its standard input ends. It
// prints the status of the last one.
const holdAs = "hold-as"

func holdAsMain(socket, n string) {
	var status string
	for count, _ := strconv.Atoi(n); count > 0; count-- {
		conn, err := net.Dial("unix", socket)
		if err != nil {
			status = err.Error()
			break
		}
		defer conn.Close()
		_, _ = io.WriteString(conn, "GET /v1/daemon/health HTTP/1.1\r\nHost: x\r\n\r\n")
		if resp, err := http.ReadResponse(bufio.NewReader(conn), nil); err == nil {
			status = resp.Status
		}
	}
	fmt.Println(status)
	_, _ = io.Copy(io.Discard, os.Stdin)
}

// Processes of different users call the server. The socket's mode allows everyone, so
// that only the server's own check counts.
func TestPeers(t *testing.T) {
	suite.Root(t)
	const gid = 4242
	base, err := os.MkdirTemp("/run", "peers-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(base) })
	if err := os.Chmod(base, 0o755); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name   string
		group  int // SocketGID
		mode   os.FileMode
		caller syscall.Credential
		want   string
	}{
		{"root", -1, 0o600, syscall.Credential{}, "200 OK"},
		{"user nobody, usual mode", -1, 0o600, syscall.Credential{Uid: 65534, Gid: 65534}, "permission denied"},
		{"user nobody, open mode", -1, 0o666, syscall.Credential{Uid: 65534, Gid: 65534}, "403 Forbidden"},
		{"user nobody, group root", -1, 0o666, syscall.Credential{Uid: 65534, Gid: 0}, "403 Forbidden"},
		{"a member", gid, 0o660, syscall.Credential{Uid: 65534, Gid: gid}, "200 OK"},
		{"a member by its other groups", gid, 0o660, syscall.Credential{Uid: 65534, Gid: 65534, Groups: []uint32{7, gid}}, "200 OK"},
		{"no member, with an open mode", gid, 0o666, syscall.Credential{Uid: 65534, Gid: 65534, Groups: []uint32{gid + 1}}, "403 Forbidden"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := serve(t, &fake{}, func(cfg *api.Config) {
				cfg.SocketGID = c.group
				cfg.Socket = filepath.Join(base, "s")
			})
			if err := os.Chmod(s.socket, c.mode); err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(context.Background(), patience)
			defer cancel()
			cmd := exec.CommandContext(ctx, "/proc/self/exe", callAs, s.socket)
			cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &c.caller}
			var out bytes.Buffer
			cmd.Stdout = &out
			if err := cmd.Run(); err != nil {
				t.Fatal(err)
			}
			if !strings.Contains(out.String(), c.want) {
				t.Errorf("got %q, want %q", out.String(), c.want)
			}
			if refused := strings.Contains(s.log.String(), "caller refused"); refused != strings.Contains(c.want, "403") {
				t.Errorf("log: %s", s.log)
			}
		})
	}
}

func TestUnreachable(t *testing.T) {
	dir := t.TempDir()
	stale := filepath.Join(dir, "stale")
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: stale, Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	l.SetUnlinkOnClose(false)
	_ = l.Close()
	hung, err := net.Listen("unix", filepath.Join(dir, "hung"))
	if err != nil {
		t.Fatal(err)
	}
	defer hung.Close()
	mute, err := net.Listen("unix", filepath.Join(dir, "mute"))
	if err != nil {
		t.Fatal(err)
	}
	defer mute.Close()
	go func() {
		for {
			c, err := mute.Accept()
			if err != nil {
				return
			}
			_ = c.Close()
		}
	}()
	if err := os.WriteFile(filepath.Join(dir, "file"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, socket string
		want         client.Reason
	}{
		{"missing", "missing", client.NotThere},
		{"missing folder", "a/b", client.NotThere},
		{"no listener", "stale", client.Refused},
		{"a file", "file", client.Refused},
		{"never answers", "hung", client.TimedOut},
		{"hangs up", "mute", client.Broken},
	} {
		t.Run(c.name, func(t *testing.T) {
			cl, err := client.New("unix://" + filepath.Join(dir, c.socket))
			if err != nil {
				t.Fatal(err)
			}
			defer cl.Close()
			ctx, cancel := context.WithTimeout(context.Background(), patience)
			if c.want == client.TimedOut {
				ctx, cancel = context.WithTimeout(context.Background(), 100*time.Millisecond)
			}
			defer cancel()
			_, err = cl.Health(ctx)
			var u *client.UnreachableError
			if !errors.Is(err, client.ErrUnreachable) || !errors.As(err, &u) || u.Reason != c.want {
				t.Errorf("got %v, want %q", err, c.want)
			}
			_, _, err = cl.Attach(ctx, sampleGen, attachRequest(1))
			if !errors.Is(err, client.ErrUnreachable) || !errors.As(err, &u) || u.Reason != c.want {
				t.Errorf("attach: got %v, want %q", err, c.want)
			}
		})
	}
}
