package config

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/privdir"
	"mknet/internal/text/textfile"
	"mknet/mknetd/internal/records"
)

// CheckHost returns an *Error if serve cannot use a group, file or address that the
// configuration names. It changes nothing. Load does not call it, because purge and the
// clients must work without these. The caller supplies checkKubeconfig, so that this package needs no client-go.
func (c Config) CheckHost(checkKubeconfig func(path string) error) error {
	var f faults
	note := func(key string, err error) {
		if err != nil {
			f.add(key, "%v", err)
		}
	}
	if _, err := c.SocketGID(); err != nil {
		f = append(f, fault{text: err.Error()})
	}
	if _, err := c.TCP.LoadTLS(); err != nil {
		f = append(f, fault{text: err.Error()})
	}
	note("socket", cmp.Or(checkSocket(c.Socket), checkMount(filepath.Dir(c.Socket))))
	note("stateDir", cmp.Or(checkStateDir(c.StateDir), checkMount(c.StateDir)))
	if program := c.IPTables(); program != "" && os.Geteuid() == 0 { // others lack /usr/sbin in their PATH
		_, err := exec.LookPath(program)
		note("firewall", err)
	}
	if c.TCP.Address != "" {
		note("tcp.address", checkListener(c.TCP.Address, c.Socket))
	}
	if c.Kubernetes.Kubeconfig != "" {
		note("kubernetes.kubeconfig", checkKubeconfig(c.Kubernetes.Kubeconfig))
	}
	if len(f) > 0 {
		return f.errorOf("")
	}
	return nil
}

// Warnings names values that serve accepts, but that will not do what their writer expects.
func (c Config) Warnings() (lines []string) {
	for _, server := range c.Resolver.Nameservers {
		if ip := net.ParseIP(server); ip.IsLoopback() {
			lines = append(lines, fmt.Sprintf("resolver.nameservers: %s is a loopback address: a pod would ask itself, and a child does not get it", ip))
		}
	}
	if info, err := os.Stat(c.PolicyDir); err == nil && !info.IsDir() {
		lines = append(lines, fmt.Sprintf("policyDir: %q is not a directory, so mknetd cannot read policies", c.PolicyDir))
	}
	if err := checkLogFile(c.Flows.File); err != nil {
		lines = append(lines, fmt.Sprintf("flows.file: mknetd cannot write it: %v", err))
	}
	if c.Egress != "" {
		if _, err := net.InterfaceByName(c.Egress); err != nil {
			lines = append(lines, fmt.Sprintf("egress: this host has no interface %q, so child kernels cannot start", c.Egress))
		}
	}
	if len(ResolverSocket(c.Socket)) > maxSocketBytes {
		lines = append(lines, "socket: is too long for the DNS proxy, which adds .names to it")
	}
	return lines
}

// checkLogFile says why privdir.AppendFile would fail.
func checkLogFile(path string) error {
	switch info, err := os.Lstat(path); {
	case path == "", errors.Is(err, fs.ErrPermission): // only root can tell
		return nil
	case err == nil && !info.Mode().IsRegular():
		return fmt.Errorf("%q is not a regular file", path)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	}
	return checkMount(filepath.Dir(path))
}

// SocketGID returns the ID of socketGroup, or -1 if the key is empty.
func (c Config) SocketGID() (int, error) {
	if c.SocketGroup == "" {
		return -1, nil
	}
	if n, err := strconv.ParseUint(c.SocketGroup, 10, 31); err == nil {
		return int(n), nil
	}
	g, err := user.LookupGroup(c.SocketGroup)
	if err != nil {
		return -1, fmt.Errorf("socketGroup: %w", err)
	}
	return strconv.Atoi(g.Gid)
}

// LoadTLS reads the certificates. It returns nil if the listener is not configured.
func (t TCP) LoadTLS() (*tls.Config, error) {
	if t == (TCP{}) {
		return nil, nil
	}
	var pem [3][]byte
	for i, file := range [][2]string{{"certificate", t.Certificate}, {"key", t.Key}, {"clientCA", t.ClientCA}} {
		data, err := os.ReadFile(file[1])
		if err != nil {
			return nil, fmt.Errorf("tcp.%s: %w", file[0], err)
		}
		pem[i] = []byte(textfile.Decode(data))
	}
	cert, err := tls.X509KeyPair(pem[0], pem[1])
	if err != nil {
		return nil, fmt.Errorf("tcp.certificate: %s: %w", t.Certificate, err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(pem[2]) {
		return nil, fmt.Errorf("tcp.clientCA: %s holds no certificate", t.ClientCA)
	}
	return &tls.Config{Certificates: []tls.Certificate{cert}, ClientCAs: pool}, nil
}

// checkMount refuses a directory on a file system that takes no files, also one that serve
// would make.
func checkMount(dir string) error {
	var mount unix.Statfs_t
	if unix.Statfs(dir, &mount) == nil && (mount.Type == unix.PROC_SUPER_MAGIC || mount.Type == unix.SYSFS_MAGIC) {
		return fmt.Errorf("%s: only the kernel makes files there", dir)
	}
	switch err := unix.Access(dir, unix.W_OK); {
	case errors.Is(err, unix.ENOENT) && dir != filepath.Dir(dir):
		return checkMount(filepath.Dir(dir))
	case errors.Is(err, unix.EROFS):
		return fmt.Errorf("%s: %w", dir, err)
	}
	return nil
}

func checkSocket(path string) error {
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() != fs.ModeSocket {
		return fmt.Errorf("%s is not a socket", path)
	}
	err := privdir.CheckParents(path)
	if errors.Is(err, fs.ErrNotExist) { // serve makes the last directory
		_, err = os.Stat(filepath.Dir(filepath.Dir(path)))
	}
	return err
}

func checkStateDir(path string) error {
	loose, err := records.CheckDir(path)
	if errors.Is(err, fs.ErrNotExist) || os.Geteuid() != 0 { // serve makes it, and only root can look inside
		return nil
	}
	if err != nil {
		return err
	}
	for _, name := range []string{"endpoints", "addresses", "policies", "ports"} {
		d, err := privdir.Open(filepath.Join(path, name), false)
		unsafe, _ := errors.AsType[*privdir.UnsafeError](err)
		switch {
		case err == nil:
			_ = d.Close() // nothing was written
		case errors.Is(err, fs.ErrNotExist), loose && unsafe != nil && unsafe.Path == path: // serve sees to both
		default:
			return err
		}
	}
	return nil
}

// checkListener leaves the port alone if mknetd runs, because mknetd may have it.
func checkListener(address, socket string) error {
	if _, err := os.Lstat(socket); err == nil || os.Geteuid() != 0 {
		host, _, _ := net.SplitHostPort(address) // Load has checked it
		address = net.JoinHostPort(host, "0")
	}
	l, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	return l.Close()
}
