package agent

import (
	"strings"
	"syscall"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func testStartedByTheKernel(t *testing.T, n *node.Node) {
	const archive = `echo '["sh", "-c", "exit 5"]' > mknet/command.json; `
	const listen = "mknet.listen=unix:///shared/sock "
	for _, tt := range []struct {
		name, script string
		want         int
	}{
		{"command of the archive", archive + `cmdline "` + listen + `nokaslr"; start /init nokaslr`, 5},
		{"command line wins", archive + `cmdline '` + listen + `-- sh -c "exit $#" a run'; start /init sh -c 'exit $#' a run`, 1},
		{"run after an unknown word", `cmdline 'x -- run --listen unix:///shared/sock -- sh -c "exit 6"'; start /init x run`, 6},
		{"a flag before run", `start /init --cmdline=/shared/cmdline run --listen unix:///shared/sock -- sh -c "exit 7"`, 7},
		{"a module that does not load", archive + `mkdir mknet/modules; echo > mknet/modules/0.ko; cmdline ` + listen + `; start /init`, 5},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newChild(t, n)
			c.boot(t, tt.script)
			c.startShim(t)
			c.wantReported(t, tt.want)
		})
	}
	t.Run("quiet leaves the console to the command", func(t *testing.T) {
		c := newChild(t, n)
		c.boot(t, "cmdline 'quiet "+listen+"-- echo result'; start /init echo result")
		c.startShim(t)
		c.wantExit(t, 0)
		if console := c.read("console"); !strings.Contains(console, "result\n") || strings.Contains(console, "level=") {
			t.Error("the console must have the command's output, and no log")
		}
	})
	t.Run("no command", func(t *testing.T) {
		c := newChild(t, n)
		c.boot(t, "cmdline "+listen+"; start /init")
		c.startShim(t)
		c.awaitOnline(t)
		c.first.Signal(syscall.SIGHUP) // must not end an init
		c.first.Signal(syscall.SIGTERM)
		c.wantExit(t, 0)
	})
}

func testBadBootIsExplained(t *testing.T, n *node.Node) {
	for _, tt := range []struct {
		script string
		want   int
		says   string
	}{
		{"cmdline root=UUID=1234", 2, "name its device"},
		{"cmdline rootfstype=nonesuch", 1, "add its module"},
		{"cmdline 'root=/dev/nonesuch rootwait=0'", 1, "no such device"},
		{"cmdline 'root=x rootfstype=tmpfs'", 1, `init "/sbin/init"`},
		{"cmdline mknet.allow-cid=host", 3, "mknet.allow-cid"},
		{"cmdline ''; echo sh > mknet/command.json", 2, "JSON array"},
	} {
		t.Run(tt.says, func(t *testing.T) {
			c := newChild(t, n)
			c.boot(t, tt.script+"; start /init")
			c.wantExit(t, tt.want)
			netlab.Contains(t, c.read("console"), tt.says)
		})
	}
}

// image makes a root file system in /image, with /shared/job as its init. The agent's socket is
// below /dev, which goes along to a new root.
const image = `
mkdir -p image/sbin image/etc image/proc image/sys image/dev image/run empty upper work dev
cp -a bin $(ls -d lib* usr 2>/dev/null) image; cp shared/job image/sbin/init
mount -n -t tmpfs dev dev; mkdir dev/shared; mount -n --bind shared dev/shared
`

// Like kerf's daxfs, an overlay has no device, and its rootflags say where the data is.
const overlayRoot = "mknet.listen=unix:///dev/shared/sock rootfstype=overlay rootflags=lowerdir=/image"

func testCommandInTheRootOfTheCommandLine(t *testing.T, n *node.Node) {
	c := newChild(t, n)
	c.script(t, "job", completeSystem+`test $PPID = 1 -a ! -e /mknet; touch /bin/x || exit 42`)
	c.boot(t, image+"cmdline '"+overlayRoot+":/empty -- /sbin/init'; start /init /sbin/init")
	c.startShim(t)
	c.wantReported(t, 42)
	netlab.Contains(t, c.read("console"), nameserver)
}

// The init does what systemd does with a root that is read-only at first.
func testInitOfAnUnchangedImage(t *testing.T, n *node.Node) {
	c := newChild(t, n)
	c.script(t, "job", `
test $$ = 1 -a "$1" = single
ping -c1 -W60 `+netlab.InternetAddr+`
ping -c1 -W60 localhost
grep nameserver /etc/resolv.conf
touch /bin/x && exit 1
echo 1234 > /dev/id; mount --bind /dev/id /etc/machine-id
mount -o remount,rw /
until touch /etc/new && grep nameserver /etc/resolv.conf && grep 1234 /etc/machine-id; do sleep 0.05; done
echo writable > /etc/motd
exit 42`)
	c.boot(t, image+`
		touch image/etc/machine-id image/etc/motd
		cmdline '`+overlayRoot+`,upperdir=/upper,workdir=/work single'; start /init single`)
	c.startShim(t)
	c.wantExit(t, 42)
}

// ownInit starts the agent in the background, and then runs busybox's switch_root.
const ownInit = `
mkdir /proc /new; mount -t proc proc /proc; mkdir /dev/net; mknod /dev/net/tun c 10 200; mknod /dev/null c 1 3
cp /shared/token.first /token; echo '{"sandboxID": "web", "sandboxGeneration": "1"}' > /id
/mknet/mk-agent run --listen unix:///shared/sock "$@" &
until [ -e /etc/resolv.conf ]; do sleep 0.05; done
mount -t tmpfs new /new; cp -a /image/* /new; mkdir /new/tmp; mount -t tmpfs tmp /new/tmp
[ ! -e /shared/read-only ] || mount -o remount,ro /new
umount /proc
exec switch_root /new /sbin/init`

func testAnotherProgramSwitchesTheRoot(t *testing.T, n *node.Node) {
	for _, tt := range []struct{ name, prepare, flags string }{
		{"command line", "", "--cmdline /shared/cmdline"},
		{"identity files", "", "--identity /id --token /token"},
		{"read-only", "touch shared/read-only;", "--cmdline /shared/cmdline"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newChild(t, n)
			c.script(t, "init", ownInit)
			c.script(t, "job", "until grep -s nameserver /etc/resolv.conf; do sleep 0.05; done; exec sleep 600")
			c.boot(t, image+tt.prepare+"start /shared/init "+tt.flags)
			c.startShim(t)
			c.await(t, "console", nameserver)
			c.Run(t, "ip", "link", "del", "mkn0")
			c.awaitOnline(t)
			c.startShim(t)
			c.awaitOnline(t)
		})
	}
}
