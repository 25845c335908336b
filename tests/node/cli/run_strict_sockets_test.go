package cli

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
)

// everyWay returns a script that prints the answers of the sockets that it reaches, by each spelling of their paths.
func everyWay(paths ...string) string {
	return `python3 -c 'import itertools, os, socket, sys
def linked(make):
    def way(path):
        name = f"way{next(numbers)}"
        make(path, name)
        return name
    return way
numbers = itertools.count()
ways = [str, os.path.relpath, linked(os.symlink), linked(os.link), lambda p: "/proc/self/root" + os.path.abspath(p),
    lambda p: f"/proc/self/fd/{os.open(p, os.O_PATH)}"]
for path, first, second in itertools.product(sys.argv[1:], ways, ways):
    try:
        with socket.socket(socket.AF_UNIX) as s:
            s.connect(second(first(path)))
            print(s.recv(200).decode(), end="")
    except OSError:
        pass
for name in os.listdir():
    if name.startswith("way"):
        os.remove(name)' ` + strings.Join(paths, " ")
}

// swapRace lets a link lead by turns to a socket of its own and to one of the host, while it connects.
const swapRace = `python3 -c 'import os, socket, threading
own = socket.create_server("/tmp/own", family=socket.AF_UNIX, backlog=1000)
def swap():
    while True:
        for target in "/tmp/own", os.path.abspath("late"):
            os.symlink(target, "/tmp/next")
            os.rename("/tmp/next", "/tmp/link")
threading.Thread(target=swap, daemon=True).start()
for _ in range(300):
    with socket.socket(socket.AF_UNIX) as s:
        if s.connect_ex("/tmp/link") == 0 and s.getpeername() != "/tmp/own":
            print("by a race:", s.getpeername())'`

func (d desk) testStrictSockets(t *testing.T) {
	d.do(t, "mkdir -p project .cache")
	var early, late []string
	for _, dir := range []string{
		inHostsTmp(t), d.home + "/.cache", d.home, d.home + "/project",
		"/run", "/run/service", "/etc",
	} {
		serveUnix(t, dir+"/early")
		early = append(early, dir+"/early")
		late = append(late, dir+"/late")
	}
	wantText(t, d.do(t, "mknetd run "+askUnix(early...)), early...)
	wantText(t, d.do(t, "cd project; mknetd run "+everyWay("early")+" | sort -u"), d.home+"/project/early")
	datagrams, err := net.ListenPacket("unixgram", d.home+"/datagrams")
	netlab.Must(t, err)
	defer datagrams.Close()
	netlab.Must(t, os.Chmod(d.home+"/datagrams", 0o666))
	const send = `perl -MSocket -e 'for (SOCK_DGRAM, SOCK_RAW) {
		socketpair A, B, AF_UNIX, $_, 0; send A, $ARGV[0], 0, pack_sockaddr_un "$ENV{HOME}/datagrams" }' `

	job := d.shell(t, "-c", inProject+`strict sh -c "$0" > reached`, `echo started >&2; read x
		until [ -e /run/late -a -e /etc/late ]; do sleep 0.02; done; `+send+"inside; "+everyWay(append(early, late...)...)+"; "+swapRace)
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

	named := inProject + "ln -s early " + early[0] + ".link; strict --allow-socket " + early[0] +
		".link --allow-socket ../.cache/early " + askUnix(early...)
	wantText(t, d.do(t, named), early[:2]...)
}

const ownSockets = `import os, signal, socket, struct, threading
os.mkdir("d" * 120)
long = f"/proc/self/fd/{os.open('d' * 120, os.O_PATH)}/s"
for kind in socket.SOCK_STREAM, socket.SOCK_SEQPACKET:
    for path in "/tmp/s", "s", os.path.expanduser("~/s"), "/dev/shm/s", long, "\0abstract":
        with socket.socket(socket.AF_UNIX, kind) as server, socket.socket(socket.AF_UNIX, kind) as client:
            server.bind(path)
            server.listen()
            server.settimeout(100)
            threading.Thread(target=client.connect, args=[path]).start()
            peer = server.accept()[0].getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
            assert struct.unpack("3i", peer)[1:] == (os.getuid(), os.getgid())
        if path[0] != "\0":
            os.remove(path)
os.rmdir("d" * 120)

for i in range(1500):
    with socket.create_server(f"/tmp/{i}", family=socket.AF_UNIX), socket.socket(socket.AF_UNIX) as client:
        client.connect(f"/tmp/{i}")
assert socket.socket(socket.AF_UNIX).connect_ex("/tmp/none") == 2
assert socket.socket().connect_ex(("127.0.0.1", 9)) == 111

full = socket.create_server(("127.0.0.1", 0), backlog=0)
first = socket.create_connection(full.getsockname())
signal.signal(signal.SIGALRM, lambda *_: print("a signal ends a waiting connect", flush=True) or os._exit(0))
signal.alarm(1)
socket.create_connection(full.getsockname())`

// withListener runs its arguments under another supervisor of seccomp, which reports the Landlock of Linux 6.12 at
// most. With LEAVE set, it leaves after its first answer, and then gives that text to the command as input.
const withListener = `import ctypes, fcntl, os, struct, subprocess, sys, threading
libc = ctypes.CDLL(None)
version = min(6, libc.syscall(444, 0, 0, 1))
code = [(0x20, 0, 0, 0), (0x15, 0, 3, 444), (0x20, 0, 0, 32), (0x15, 0, 1, 1), (6, 0, 0, 0x7fc00000), (6, 0, 0, 0x7fff0000)]
rules = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *c) for c in code))
fd = libc.syscall(int(sys.argv[1]), 1, 8, struct.pack("HP", len(code), ctypes.addressof(rules)))
reader, writer = os.pipe()
def answer():
    while True:
        call = bytearray(80)
        try:
            fcntl.ioctl(fd, 0xc0502100, call)
            fcntl.ioctl(fd, 0xc0182101, call[:8] + struct.pack("qiI", version, 0, 0))
        except OSError:
            continue
        if "LEAVE" in os.environ:
            os.close(fd)
            os.write(writer, os.environb[b"LEAVE"])
            os.close(writer)
            return
threading.Thread(target=answer, daemon=True).start()
sys.exit(subprocess.call(sys.argv[2:], stdin=reader))`

// signalledConnects prints the results of connect(2), without Python's handling of EINTR. Each signal comes when the
// socket has got its own address, which shows that the call has begun.
const signalledConnects = `import ctypes, errno, os, select, signal, struct, threading, time
from socket import *
libc = ctypes.CDLL(None, use_errno=True)
handled, wakeup = os.pipe()
os.set_blocking(wakeup, False)
signal.set_wakeup_fd(wakeup)
signal.signal(signal.SIGALRM, lambda *_: None)
def until(condition):
    end = time.monotonic() + 60  # TCP gives up by itself after 127 s
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.01)
def connect(s):
    return errno.errorcode.get(ctypes.get_errno()) if libc.connect(s.fileno(), address, len(address)) else "ok"
def signalled(restart=False, timeout=0, blocked=False, then=lambda: None):
    signal.siginterrupt(signal.SIGALRM, not restart)
    with socket(family) as s:
        s.setsockopt(SOL_SOCKET, SO_SNDTIMEO, struct.pack("qq", timeout, 0))
        if family == AF_UNIX:
            s.setsockopt(SOL_SOCKET, SO_PASSCRED, 1)
        unbound = s.getsockname()
        def send():
            until(lambda: s.getsockname() != unbound)
            os.kill(os.getpid(), signal.SIGALRM)
            os.read(handled, 1)
            then()
        signal.pthread_sigmask(signal.SIG_SETMASK, [] if blocked else [signal.SIGALRM])
        sender = threading.Thread(target=send)
        sender.start()
        signal.pthread_sigmask(signal.SIG_SETMASK, [signal.SIGALRM] if blocked else [])
        result = connect(s)
        sender.join()
        return result
for family, name, rest in (AF_UNIX, "/tmp/full", b"/tmp/full"), (AF_INET, ("127.0.0.1", 8000), struct.pack("!HI8x", 8000, INADDR_LOOPBACK)):
    address = struct.pack("H", family) + rest
    full = create_server(name, family=family, backlog=0)
    first = socket(family)
    once = connect(first)
    accepted = full.accept()
    print("twice:", once, connect(first))
    queued = socket(family)
    queued.connect(name)
    assert select.select([full], [], [])[0]
    print("handler:", signalled())
    print("timeout:", signalled(restart=True, timeout=1000))
    print("for another thread:", signalled(blocked=True, timeout=1))
    print("restart:", signalled(restart=True, then=full.accept))
def sends_syn():
    return any(line.split()[3] == "02" for line in open("/proc/net/tcp"))
until(lambda: not sends_syn())
victim = os.fork() or os._exit(socket().connect_ex(name))
until(sends_syn)
os.kill(victim, signal.SIGKILL)
until(lambda: not sends_syn())
own = create_server("/tmp/own", family=AF_UNIX)
socket(AF_UNIX).connect("/tmp/own")
print("supervised:", own.accept()[0].getsockopt(SOL_SOCKET, SO_PEERCRED) == 1)`

// testSignalledConnects wants the same results from the supervisor as from a kernel that needs none.
func (d desk) testSignalledConnects(t *testing.T) {
	const results = "twice: ok EISCONN\nhandler: EINTR\ntimeout: EINTR\nfor another thread: %s\nrestart: ok\n"
	want := fmt.Sprintf(results+results, "EAGAIN", "EINPROGRESS")
	out, _ := wantStatus(t, d.shell(t, "-c", inProject+`strict python3 -uc "$0"`, signalledConnects), 0)
	netlab.Contains(t, out, want)

	// run reads --config after Landlock's version, so it waits there until the other supervisor has left.
	cmd := exec.CommandContext(within(t), "python3", "-c", withListener, fmt.Sprint(unix.SYS_SECCOMP),
		d.Daemon, "run", "--config", "/dev/stdin", "-u", "dev", "--strict", "python3", "-uc", signalledConnects)
	cmd.Env = append(os.Environ(), "LEAVE=socket: "+d.Socket)
	cmd.SysProcAttr = &unix.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return unix.Kill(-cmd.Process.Pid, unix.SIGKILL) } // run holds the output
	cmd.Dir = d.home + "/project"
	out, _ = wantStatus(t, cmd, 0)
	netlab.Contains(t, out, want+"supervised: True")
}

func (d desk) testStrictOwnSockets(t *testing.T) {
	t.Run("signals", d.testSignalledConnects)
	out, _ := wantStatus(t, d.shell(t, "-c", inProject+`strict python3 -c "$0"`, ownSockets), 0)
	wantText(t, out, "a signal ends a waiting connect")

	t.Log("without a listener of its own, run says what stays open, and hides what it can")
	hosts := []string{"/run/other/socket", d.home + "/socket", d.home + "/project/socket", "/run/other/named"}
	for _, path := range hosts {
		serveUnix(t, path)
	}
	const serve = `perl -MIO::Socket::UNIX -e '$l = IO::Socket::UNIX->new(Local => "mine", Listen => 1); IO::Socket::UNIX->new("mine") or exit 9'; `
	cmd := exec.CommandContext(within(t), "python3", "-c", withListener, fmt.Sprint(unix.SYS_SECCOMP),
		d.Daemon, "run", "-u", "dev", "--strict",
		"--allow-socket", hosts[3], "sh", "-ec", serve+askUnix(hosts...))
	cmd.Dir = d.home + "/project"
	out, messages := wantStatus(t, cmd, 0)
	wantText(t, out, hosts[3])
	netlab.Contains(t, messages, "may reach a Unix socket of the host in a writable path")
}
