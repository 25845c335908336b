package doctor

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/config"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) { netlab.Main(m) }

// lab is a healthy node with a fake daemon.
type lab struct {
	*Input
	dir      string
	causes   []api.HealthCause
	eps      []endpoint.Endpoint
	differ   []api.Difference
	counters api.CountersReply
	process  endpoint.Process // a running process
}

const ourNetwork = `{"cniVersion":"1.0.0","name":"mknet","plugins":[{"type":"mk-cni","socket":"%s"},{"type":"portmap"}]}`

func healthy(t *testing.T) *lab {
	t.Helper()
	suite.Root(t)
	dir, err := os.MkdirTemp("/run", "doctor-") // all its parent folders belong to root
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	l := &lab{Input: New(), dir: dir}
	if l.Config, err = config.Load("", false, nil); err != nil {
		t.Fatal(err)
	}
	l.Config.Socket, l.Config.StateDir = dir+"/s", dir+"/state"
	l.CNIConfDir, l.CNIBinDirs, l.Shims = dir+"/net.d", []string{dir + "/bin"}, dir
	l.write(t, "net.d/10-mknet.conflist", fmt.Sprintf(ourNetwork, l.Config.Socket))
	for _, bin := range []string{"mk-cni", "portmap"} {
		l.write(t, "bin/"+bin, "#!/bin/sh\necho '{\"supportedVersions\":[\"1.0.0\"]}'\n")
	}
	stat, err := os.ReadFile("/proc/self/stat")
	if err != nil {
		t.Fatal(err)
	}
	l.process.PID = os.Getpid()
	if _, err := fmt.Sscan(strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')'):]))[20], &l.process.StartTime); err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	answer := func(route string, value func() any) {
		mux.HandleFunc(route, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(value()) // an error means that the caller is gone
		})
	}
	answer("GET /v1/daemon/health", func() any { return api.Health{Ready: true, Causes: l.causes} })
	answer("GET /v1/daemon/config", func() any {
		return api.DaemonConfig{ChildPool: l.Config.ChildPool, TransitPool: l.Config.TransitPool}
	})
	answer("GET /v1/differences", func() any { return api.Differences{Differences: l.differ} })
	answer("GET /v1/endpoints", func() any { return api.EndpointList{Endpoints: l.eps} })
	answer("POST /v1/probe", func() any { return api.ProbeReply{} })
	answer("GET /v1/policy", func() any { return struct{}{} })
	answer("GET /v1/endpoints/{generation}/counters", func() any { return l.counters })
	l.listen(t, l.Config.Socket, mux)
	return l
}

func (l *lab) listen(t *testing.T, path string, h http.Handler) {
	t.Helper()
	listener, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	server, ended := &http.Server{Handler: h}, make(chan struct{})
	go func() { _ = server.Serve(listener); close(ended) }()
	t.Cleanup(func() { server.Close(); <-ended })
}

func (l *lab) write(t *testing.T, name, text string) {
	t.Helper()
	path := filepath.Join(l.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
		t.Fatal(err)
	}
}

// child returns an endpoint that was bound some minutes ago.
func (l *lab) child(shim *endpoint.Process) endpoint.Endpoint {
	long := time.Now().Add(-2 * patience)
	return endpoint.Endpoint{
		Generation: endpoint.NewGeneration(), Attachment: endpoint.Attachment{Network: "kernels", ContainerID: "c1", IfName: "eth0"},
		DNS:  endpoint.DNS{Nameservers: []string{netlab.InternetAddr}},
		Mode: endpoint.Multikernel, State: endpoint.Ready, CreatedAt: long, Binding: &endpoint.Binding{BoundAt: long, Shim: shim},
	}
}

// Each fault causes exactly one finding, which begins with the cause.
func TestFindings(t *testing.T) {
	for _, c := range []struct {
		name, want string
		cause      func(t *testing.T, l *lab)
	}{
		{"nothing", "", func(*testing.T, *lab) {}},
		{"a wrong key", "the configuration is wrong", func(_ *testing.T, l *lab) { l.ConfigErr = fmt.Errorf("egres: is not a key") }},
		{"mknetd is down", "mknetd does not run", func(_ *testing.T, l *lab) { l.Config.Socket = l.dir + "/none"; l.CNIConfDir = l.dir }},
		{"a cause of health", "no route", func(_ *testing.T, l *lab) {
			l.causes = []api.HealthCause{{Code: "egress-missing", Message: "no route"}}
		}},
		{"flushed rules", "another program may have flushed iptables: filter MK-FWD and 200 more", func(_ *testing.T, l *lab) {
			for range 201 {
				l.differ = append(l.differ, api.Difference{Fault: endpoint.Fault{Kind: "iptables", Object: "filter MK-FWD", Problem: "missing"}})
			}
		}},
		{"a container that died", "the namespace of a container is gone: c1", func(_ *testing.T, l *lab) {
			ep := l.child(nil)
			ep.Mode = endpoint.Veth
			l.eps = []endpoint.Endpoint{ep}
			for _, kind := range []string{"netns", "veth", "route"} {
				l.differ = append(l.differ, api.Difference{Generation: ep.Generation, Fault: endpoint.Fault{Kind: kind, Problem: "missing"}})
			}
		}},
		{"a dead shim", "mk-shim has ended, so a child kernel has no network: c1", func(_ *testing.T, l *lab) {
			l.eps = []endpoint.Endpoint{l.child(&endpoint.Process{PID: l.process.PID, StartTime: 1})}
		}},
		{"a child that does not answer", "a child kernel does not answer mk-shim: c1", func(t *testing.T, l *lab) {
			ep := l.child(&l.process)
			l.eps = []endpoint.Endpoint{ep}
			listener, err := net.Listen("unix", filepath.Join(l.dir, ep.Generation.String()+".sock"))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { listener.Close() })
			go func() {
				if conn, err := listener.Accept(); err == nil {
					fmt.Fprintf(conn, `{"state":"connecting","since":%q}`, time.Now().Add(-2*patience).Format(time.RFC3339))
					conn.Close()
				}
			}()
		}},
		{"an ordinary container", "a container got a network for child kernels", func(t *testing.T, l *lab) {
			var own unix.Stat_t
			netlab.Must(t, unix.Stat("/proc/self/ns/net", &own))
			ep := l.child(nil)
			ep.Binding = nil
			ep.Namespace = endpoint.Namespace{Device: own.Dev, Inode: own.Ino}
			l.eps = []endpoint.Endpoint{ep}
		}},
		{"an unbound child", "no child kernel uses its endpoint: c1", func(_ *testing.T, l *lab) {
			ep := l.child(nil)
			ep.Binding = nil
			l.eps = []endpoint.Endpoint{ep}
		}},
		{"an old plugin", "does not speak CNI 1.1.0", func(t *testing.T, l *lab) {
			l.write(t, "bin/mk-cni", "#!/bin/sh\necho '{\"supportedVersions\":[\"1.0.0\",\"1.1.0\"]}'\n")
			l.write(t, "net.d/10-mknet.conflist", strings.Replace(fmt.Sprintf(ourNetwork, l.Config.Socket), `"name"`, `"cniVersions":["1.0.0","1.1.0"],"name"`, 1))
		}},
		{"another network first", "containers get network other", func(t *testing.T, l *lab) { l.write(t, "net.d/05-other.conf", `{"name":"other","type":"bridge"}`) }},
		{"backups of a network", "", func(t *testing.T, l *lab) {
			l.write(t, "net.d/05-other.conflist.disabled", `{"name":"other","type":"bridge"}`)
			l.write(t, "net.d/.10-mknet.conflist.swp", "binary")
		}},
		{"a single plugin with another socket", "asks /run/other.sock", func(t *testing.T, l *lab) {
			l.write(t, "net.d/20-single.json", `{"name":"single","type":"mk-cni","socket":"/run/other.sock"}`)
		}},
		{"an egress limit by the plugin bandwidth", "with an egress limit does not start", func(t *testing.T, l *lab) {
			l.write(t, "bin/bandwidth", "#!/bin/sh\n")
			l.write(t, "net.d/20-slow.conflist", `{"name":"slow","plugins":[{"type":"mk-cni"},{"type":"bandwidth","egressRate":8000}]}`)
		}},
		{"a missing plugin", "plugin portmap of ", func(t *testing.T, l *lab) {
			if err := os.Remove(l.dir + "/bin/portmap"); err != nil {
				t.Fatal(err)
			}
		}},
		{"a plugin in another folder only", "a runtime that takes its plugins from ", func(t *testing.T, l *lab) {
			l.write(t, "second/mk-cni", "#!/bin/sh\n")
			l.CNIBinDirs = append(l.CNIBinDirs, l.dir+"/second")
		}},
		{"an endpoint at its limit", "c1 has reached its connection limit, so new ones fail: 1", func(t *testing.T, l *lab) {
			ep := l.child(nil)
			ep.Mode, ep.Address = endpoint.Veth, netip.MustParseAddr("10.1.2.3")
			l.eps, l.Config.ConnectionLimit = []endpoint.Endpoint{ep}, 1
			netlab.Run(t, "conntrack", "-I", "-p", "udp", "-s", "10.1.2.3", "-d", "10.1.2.4", "--sport", "1", "--dport", "2", "-t", "60")
		}},
		{"a full connection table", "connection tracking is full", func(t *testing.T, l *lab) {
			l.write(t, "proc/sys/net/netfilter/nf_conntrack_count", "95\n")
			l.write(t, "proc/sys/net/netfilter/nf_conntrack_max", "100\n")
			l.Proc = l.dir + "/proc"
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := healthy(t)
			c.cause(t, l)
			found, err := l.Run(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if c.want == "" && len(found) == 0 {
				return
			}
			if len(found) != 1 || !strings.Contains(found[0].What, c.want) || found[0].Do == "" || found[0].Reason == "" {
				t.Errorf("found %+v, want one with %q", found, c.want)
			}
		})
	}
}
