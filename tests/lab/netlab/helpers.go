package netlab

import (
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"mknet/spec/endpoint"
)

// ListenUDP opens a socket until the test ends. A nil namespace is the host.
func ListenUDP(t *testing.T, ns *Namespace, port int) *net.UDPConn {
	return ListenUDPIn(t, ns, endpoint.IPv4, port)
}

// ListenUDPIn is ListenUDP for either family.
func ListenUDPIn(t *testing.T, ns *Namespace, f endpoint.Family, port int) (c *net.UDPConn) {
	var err error
	ns.Do(t, func() { c, err = net.ListenUDP("udp"+strconv.Itoa(int(f)), &net.UDPAddr{Port: port}) })
	Must(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// WriteFile returns the path of a new, executable file with the text.
func WriteFile(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "file")
	Must(t, os.WriteFile(path, []byte(text), 0o700))
	return path
}

// Must ends the test if there is an error.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Contains fails the test for each word that the text lacks.
func Contains(t *testing.T, text string, words ...string) {
	t.Helper()
	for _, w := range words {
		if !strings.Contains(text, w) {
			t.Errorf("%q is missing in:\n%s", w, text)
		}
	}
}

// Shell runs a script in the host. The arguments begin with $0.
func Shell(t *testing.T, script string, args ...string) string {
	t.Helper()
	return Run(t, "sh", append([]string{"-ec", script}, args...)...)
}

// CopyBusybox returns a shell command that puts bin/busybox below root, which is a word of the shell. It also copies
// the libraries, because the machine's busybox may be linked dynamically.
func CopyBusybox(root string) string {
	return `install -D "$(command -v busybox)" ` + root + `/bin/busybox && ` +
		`for library in $(ldd "$(command -v busybox)" 2>/dev/null | grep -o '/[^ ]*'); do ` +
		`install -D "$library" ` + root + `"$library"; done`
}

// SendAndWait sends a byte, and waits for a reply or an error.
func SendAndWait(c net.Conn) error {
	_ = c.SetDeadline(time.Now().Add(20 * time.Second))
	_, err := c.Write([]byte("?"))
	if err == nil {
		_, err = c.Read(make([]byte, 1))
	}
	return err
}

// ListenSilently lets the kernel accept connections on ports 80 to 82, and datagrams on 81.
func ListenSilently(t *testing.T, ns *Namespace) { ListenSilentlyIn(t, ns, IPv4) }

// ListenSilentlyIn is ListenSilently for either family.
func ListenSilentlyIn(t *testing.T, ns *Namespace, f Family) {
	for _, port := range []string{":80", ":81", ":82"} {
		var l net.Listener
		var err error
		ns.Do(t, func() { l, err = net.Listen(f.Say("tcp4"), port) })
		Must(t, err)
		t.Cleanup(func() { l.Close() })
	}
	ListenUDPIn(t, ns, f.Family, 81)
}
