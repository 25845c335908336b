//go:build callers

package main

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
)

func TestMain(m *testing.M) { netlab.Main(m) }

const (
	podPool   = "10.91.0.0/16"
	childPool = "172.30.0.0/16"
	backend   = "10.91.0.80" // the pod behind the service
	service   = "10.96.0.10:80"
)

// neighbour is a program that also writes firewall rules.
type neighbour interface {
	// start starts the program and returns when it has written its rules.
	start(t *testing.T, n *node.Node) *process.Process
	// works fails the test unless the program's containers or services work. The clients
	// are a pod and a child.
	works(t *testing.T, n *node.Node, clients ...*netlab.Namespace)
}

func TestBesideDocker(t *testing.T)    { beside(t, docker{}) }
func TestBesidePodman(t *testing.T)    { beside(t, podmanBridge{}) }
func TestBesideFirewalld(t *testing.T) { beside(t, firewalld{}) }

func TestBesideKubeProxyWithIPTables(t *testing.T) { beside(t, kubeProxy{"iptables"}) }
func TestBesideKubeProxyWithNftables(t *testing.T) { beside(t, kubeProxy{"nftables"}) }

// beside starts the neighbour before mknetd, after it, and again while pods run.
func beside(t *testing.T, other neighbour) {
	n := node.Beside(t, "pools: [{name: pods, prefix: "+podPool+"}]")
	n.Internet.Run(t, "ip", "route", "del", childPool) // so that only translated packets are answered
	running := other.start(t, n)
	n.Start(t)
	if other == (firewalld{}) {
		follow(t, n, "trust mknet's links: ")
	}

	pods, children := map[string]*netlab.Namespace{}, map[string]*node.Child{}
	for access, address := range map[string]string{"allow": backend, "deny": "10.91.0.81"} {
		pods[access] = netlab.New(t)
		n.AddCall(t, node.Call{ContainerID: "pod-" + access, Netns: pods[access].Path(), IfName: "eth0", Args: "IgnoreUnknown=1;IP=" + address, Config: map[string]any{"mode": "veth", "podAccess": access}})
		ep := n.AddCall(t, node.Call{ContainerID: "child-" + access, Netns: netlab.New(t).Path(), IfName: "eth0", Config: map[string]any{"podAccess": access}})
		children[access] = n.Boot(t, ep, "g1")
	}
	netlab.ServeTCP(t, pods["allow"], backend+":80")

	check := func(t *testing.T) {
		netlab.Eventually(t, node.Patience, func() error {
			out, err := netlab.Try(n.Daemon, "doctor", "--config", n.Config)
			if err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
		for access, child := range children {
			netlab.MustPing(t, child.Namespace, netlab.InternetAddr)
			netlab.MustPing(t, pods[access], netlab.InternetAddr)
		}
		netlab.MustPing(t, pods["allow"], children["allow"].Endpoint.Address.String())
		netlab.MustNotPing(t, pods["allow"], children["deny"].Endpoint.Address.String())
		netlab.MustNotPing(t, pods["deny"], children["allow"].Endpoint.Address.String())
		netlab.MustConnect(t, pods["deny"], backend+":80")
		netlab.MustConnect(t, children["allow"].Namespace, backend+":80")
		netlab.MustNotConnect(t, children["deny"].Namespace, backend+":80")
		other.works(t, n, pods["deny"], children["allow"].Namespace)
	}
	t.Run("started before mknetd", check)
	_ = running.Stop() // the exit status does not matter
	running = other.start(t, n)
	t.Run("restarted", check)
	n.Stop(t)
	_ = running.Stop()
	netlab.Run(t, "nft", "flush", "ruleset")
	n.Start(t)
	other.start(t, n)
	t.Run("started after mknetd", check)
}

// start starts a daemon for a test.
func start(t *testing.T, n *node.Node, ready func() error, name string, args ...string) *process.Process {
	t.Helper()
	p, err := process.StartReady(n.Dir+"/"+filepath.Base(name)+".log", exec.Command(name, args...), ready)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Stop() })
	return p
}

type docker struct{}

func (docker) start(t *testing.T, n *node.Node) *process.Process {
	return start(t, n, func() error { _, err := netlab.Try("docker", "-H", "unix://"+n.Dir+"/docker.sock", "info"); return err },
		"dockerd", "-H", "unix://"+n.Dir+"/docker.sock", "--data-root", n.Dir+"/docker", "--exec-root", n.Dir+"/docker-run", "--pidfile", n.Dir+"/docker.pid",
		"--storage-driver", "vfs", "--cgroup-parent", "/mknet-callers")
}

func (docker) works(t *testing.T, n *node.Node, _ ...*netlab.Namespace) {
	netlab.Run(t, "tar", "-C", rootfs(t, n), "-cf", n.Dir+"/web.tar", ".")
	netlab.Run(t, "docker", "-H", "unix://"+n.Dir+"/docker.sock", "import", n.Dir+"/web.tar", "web")
	publishes(t, n, "web", "docker", "-H", "unix://"+n.Dir+"/docker.sock")
}

// rootfs makes the files of a container.
func rootfs(t *testing.T, n *node.Node) string {
	t.Helper()
	s := session{dir: n.Dir}
	folder, err := s.rootfs()
	if err != nil {
		t.Fatal(err)
	}
	return folder
}

// publishes checks that the internet reaches a port of a new container.
func publishes(t *testing.T, n *node.Node, image string, command ...string) {
	t.Helper()
	do := func(line string) { netlab.Run(t, command[0], slices.Concat(command[1:], strings.Fields(line))...) }
	// The container answers like netlab.ServeTCP.
	do("run -d --stop-timeout 0 --name web -p 8080:80 " + image + " /bin/nc -ll -p 80 -e /bin/echo hello")
	defer do("rm -f web")
	netlab.Eventually(t, node.Patience, func() error {
		if netlab.Closed(n.Internet, netlab.HostAddr+":8080") {
			return errors.New("the container does not answer")
		}
		return nil
	})
}

// podmanBridge is podman with its default network, which uses the reference plugins.
type podmanBridge struct{}

// start starts podman's service: podman itself has no daemon.
func (podmanBridge) start(t *testing.T, n *node.Node) *process.Process {
	plugins := filepath.Dir(netlab.Program(t, "portmap"))
	if err := errors.Join(emptyFolders("/etc/containers", "/var/lib/containers"), configurePodman(plugins, n.Dir)); err != nil {
		t.Fatal(err)
	}
	return start(t, n, process.Listens(n.Dir+"/podman.sock"), "podman", "--root", n.Dir+"/podman", "--runroot", n.Dir+"/podman-run", "system", "service", "-t", "0", "unix://"+n.Dir+"/podman.sock")
}

func (podmanBridge) works(t *testing.T, n *node.Node, _ ...*netlab.Namespace) {
	publishes(t, n, "--rootfs "+rootfs(t, n), "podman", "--root", n.Dir+"/podman", "--runroot", n.Dir+"/podman-run")
}

// firewalld gets the command that doctor gives, see docs/install.md.
type firewalld struct{}

func (firewalld) start(t *testing.T, n *node.Node) *process.Process {
	if _, err := os.Stat("/run/dbus"); err != nil {
		if err := errors.Join(os.Mkdir("/run/dbus", 0o755), emptyFolders("/etc/firewalld")); err != nil {
			t.Fatal(err)
		}
		start(t, n, process.Listens("/run/dbus/system_bus_socket"), "dbus-daemon", "--system", "--nofork", "--nopidfile")
		netlab.Run(t, "firewall-offline-cmd", "--add-port=8080/tcp")
		netlab.ServeTCP(t, nil, netlab.HostAddr+":8080")
		netlab.ServeTCP(t, nil, netlab.HostAddr+":8081")
	}
	return start(t, n, func() error { _, err := netlab.Try("firewall-cmd", "--state"); return err }, "firewalld", "--nofork", "--nopid")
}

func (firewalld) works(t *testing.T, n *node.Node, clients ...*netlab.Namespace) {
	netlab.Run(t, "firewall-cmd", "--reload")
	for _, from := range clients {
		netlab.MustPing(t, from, netlab.InternetAddr)
	}
	netlab.MustConnect(t, n.Internet, netlab.HostAddr+":8080")
	netlab.MustNotConnect(t, n.Internet, netlab.HostAddr+":8081")
}

type kubeProxy struct{ mode string }

// start also starts an API server with one service.
func (k kubeProxy) start(t *testing.T, n *node.Node) *process.Process {
	api := httptest.NewServer(http.HandlerFunc(serveObjects))
	t.Cleanup(api.CloseClientConnections)
	config := fmt.Sprintf(`apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
mode: %s
clusterCIDR: %s
hostnameOverride: node1
clientConnection: {kubeconfig: %s/kubeconfig, contentType: application/json, acceptContentTypes: application/json}
conntrack: {maxPerCore: 0, min: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s}
`, k.mode, podPool, n.Dir)
	kubeconfig := fmt.Sprintf(`{apiVersion: v1, kind: Config, current-context: a, clusters: [{name: a, cluster: {server: %q}}], contexts: [{name: a, context: {cluster: a}}]}`, api.URL)
	if err := errors.Join(os.WriteFile(n.Dir+"/proxy.yaml", []byte(config), 0o600), os.WriteFile(n.Dir+"/kubeconfig", []byte(kubeconfig), 0o600)); err != nil {
		t.Fatal(err)
	}
	return start(t, n, healthy, netlab.Program(t, "callers/kube-proxy"), "--config", n.Dir+"/proxy.yaml")
}

// healthy returns nil after kube-proxy has written its rules.
func healthy() error {
	resp, err := http.Get("http://127.0.0.1:10256/healthz")
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return errors.New(resp.Status)
	}
	return nil
}

// objects are the lists of the API server, by the last word of their path.
var objects = map[string]string{
	"nodes": `{"kind":"NodeList","apiVersion":"v1","metadata":{"resourceVersion":"1"},"items":[
		{"metadata":{"name":"node1"},"status":{"addresses":[{"type":"InternalIP","address":"` + netlab.HostAddr + `"}]}}]}`,
	"services": `{"kind":"ServiceList","apiVersion":"v1","metadata":{"resourceVersion":"1"},"items":[
		{"metadata":{"name":"web","namespace":"default"},"spec":{"type":"NodePort","clusterIP":"10.96.0.10","clusterIPs":["10.96.0.10"],"ipFamilies":["IPv4"],
		 "ports":[{"name":"http","protocol":"TCP","port":80,"targetPort":80,"nodePort":30080}]}}]}`,
	"endpointslices": `{"kind":"EndpointSliceList","apiVersion":"discovery.k8s.io/v1","metadata":{"resourceVersion":"1"},"items":[
		{"metadata":{"name":"web-1","namespace":"default","labels":{"kubernetes.io/service-name":"web"}},"addressType":"IPv4",
		 "endpoints":[{"addresses":["` + backend + `"],"conditions":{"ready":true}}],"ports":[{"name":"http","protocol":"TCP","port":80}]}]}`,
	"servicecidrs": `{"kind":"ServiceCIDRList","apiVersion":"networking.k8s.io/v1","metadata":{"resourceVersion":"1"},"items":[]}`,
}

// serveObjects answers with lists. Nothing changes, so a watch gets no events.
func serveObjects(w http.ResponseWriter, r *http.Request) {
	list, known := objects[path.Base(r.URL.Path)]
	switch {
	case !known, r.URL.Query().Has("sendInitialEvents"): // kube-proxy then asks for a list
		http.NotFound(w, r)
	case r.URL.Query().Has("watch"):
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	default:
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, list)
	}
}

func (kubeProxy) works(t *testing.T, n *node.Node, clients ...*netlab.Namespace) {
	for _, from := range append(clients, nil) {
		netlab.MustConnect(t, from, service)
	}
	netlab.MustConnect(t, n.Internet, netlab.HostAddr+":30080")
}
