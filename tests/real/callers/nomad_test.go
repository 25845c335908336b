//go:build callers

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
	"mknet/tests/node/docs"
)

// startNomad starts an agent that has the network of deploy/.
func startNomad(t *testing.T, n *node.Node, client string) *process.Process {
	netlab.Must(t, os.WriteFile("/run/client.hcl", []byte(strings.ReplaceAll(client, "/usr/lib/cni", "/run/plugins")), 0o600))
	bin := filepath.Dir(netlab.Program(t, "portmap"))
	t.Setenv("PATH", bin+"/callers:"+os.Getenv("PATH"))
	t.Setenv("NOMAD_ADDR", "http://127.0.0.1:4646")
	t.Setenv("CHECKPOINT_DISABLE", "1")
	// Nomad gets plain files as cgroups, so that those of the machine stay untouched.
	netlab.Must(t, emptyFolders("/sys/fs/cgroup"))
	netlab.Run(t, "sh", "-ec", `
mkdir /etc/cni/net.d /run/plugins
sed "s|\"mode\"|\"socket\": \"$1\", &|" ../../../deploy/10-mknet.conflist >/etc/cni/net.d/10-mknet.conflist
ln -s "$0/mk-cni" "$0/portmap" "$0/loopback" /run/plugins
cd /sys/fs/cgroup
mkdir freezer cpuset
echo 0 >cpuset/cpuset.mems
cat /sys/devices/system/cpu/online >cpuset/cpuset.cpus`, bin, n.Socket)
	return startAgent(t, n)
}

func startAgent(t *testing.T, n *node.Node) *process.Process {
	return start(t, n, func() error {
		if out, err := netlab.Try("nomad", "node", "status"); !strings.Contains(out, "ready") {
			return errors.Join(errors.New(out), err)
		}
		return nil
	}, "nomad", "agent", "-data-dir", "/run/nomad", "-config", "testdata/nomad-agent.hcl", "-config", "/run/client.hcl")
}

// TestNomad runs the job of docs/containers.md. Each replica tries a forbidden name first, and
// serves the page of the first name that works.
func TestNomad(t *testing.T) {
	n := node.Beside(t, node.PodPool)
	n.Start(t)
	n.StartNames(t)
	const site = "203.0.113.1"
	n.Internet.Run(t, "ip", "address", "add", site, "dev", "lo")
	netlab.ServeDNS(t, n.Internet, netlab.InternetAddr+":53", netlab.DNSZone(300, func(string) []string { return []string{site} }))
	var l net.Listener
	var err error
	n.Internet.Do(t, func() { l, err = net.Listen("tcp", site+":80") })
	netlab.Must(t, err)
	defer l.Close()
	go func() {
		_ = http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "page of ", r.Host) })) // until l is closed
	}()
	const page, heading = "../../../docs/containers.md", "## Nomad"
	client, job, _ := strings.Cut(docs.Blocks(t, page, heading, "hcl"), "\njob ")
	startNomad(t, n, client)

	netlab.Run(t, n.Daemon, "policy", "apply", "-f", netlab.WriteFile(t, docs.Blocks(t, page, heading, "yaml")), "--config", n.Config)
	netlab.Run(t, "nomad", "job", "run", "-detach", netlab.WriteFile(t, "job "+job))
	await := func(endpoints int) {
		netlab.Eventually(t, node.Patience, func() error {
			if got := len(n.List(t)); got != endpoints {
				return fmt.Errorf("%d endpoints, want %d\n%s", got, endpoints, netlab.Run(t, "nomad", "job", "status", "web"))
			}
			return nil
		})
	}
	defer func() {
		netlab.Run(t, "nomad", "job", "stop", "-detach", "web")
		await(0)
	}()
	await(2)
	for _, ep := range n.List(t) {
		var alloc struct {
			AllocatedResources struct {
				Shared struct {
					Ports []struct {
						HostIP string
						Value  int
					}
				}
			}
		}
		netlab.Must(t, json.Unmarshal([]byte(netlab.Run(t, "nomad", "alloc", "status", "-json", ep.ContainerID)), &alloc))
		port := alloc.AllocatedResources.Shared.Ports[0]
		netlab.Eventually(t, node.Patience, func() error {
			page, err := n.Internet.Try("busybox", "wget", "-qO-", fmt.Sprintf("http://%s:%d", port.HostIP, port.Value))
			if page != "page of example.org" {
				return errors.Join(fmt.Errorf("the replica serves %q", page), err)
			}
			return nil
		})
		replica := "default/web@" + ep.Address.String()
		netlab.Contains(t, n.Command("endpoints", "web"), ep.ContainerID, "SecurityGroup/web")
		netlab.Contains(t, n.Command("flows", "web", "--verdict", "deny", "--name", "example.net"), replica)
		netlab.Contains(t, n.Command("addresses", "web"), replica, "example.org", site)
		netlab.Contains(t, n.Command("endpoints", ep.ContainerID[:8]), "address: "+ep.Address.String())
	}
}

// fragileJob serves port 8080 until the file /run/crash exists. It then ends its executor, which holds the namespace.
const fragileJob = `job "web" {
  group "web" {
    network {
      mode = "cni/mknet"
      port "http" {
        static = 8080
        to     = 80
      }
    }
    restart { delay = "1s" }
    task "server" {
      driver = "raw_exec"
      config {
        command = "/bin/busybox"
        args    = ["sh", "-c", "echo hi >index.html; httpd -f & until rm /run/crash; do sleep 0.1; done; kill -9 $! $PPID"]
      }
    }
  }
}`

// If an allocation loses its namespace while the agent is down, Nomad repeats the ADD without a DEL.
func TestNomadAddsAgain(t *testing.T) {
	n := node.Beside(t, node.PodPool)
	n.Start(t)
	client, _, _ := strings.Cut(docs.Blocks(t, "../../../docs/containers.md", "## Nomad", "hcl"), "\njob ")
	agent := startNomad(t, n, client)
	answers := func() error {
		_, err := n.Internet.Try("timeout", "2", "busybox", "wget", "-qO-", "http://"+netlab.HostAddr+":8080")
		return err
	}
	netlab.Run(t, "nomad", "job", "run", "-detach", netlab.WriteFile(t, fragileJob))
	defer func() {
		netlab.Run(t, "nomad", "job", "stop", "-detach", "web")
		n.WaitEmpty(t)
	}()
	netlab.Eventually(t, node.Patience, answers)
	old := n.List(t)[0]

	_ = agent.Stop() // after SIGTERM, Nomad exits with status 1
	netlab.Shell(t, "touch /run/crash; ip netns delete "+old.ContainerID)
	n.WaitDeleted(t, old)
	startAgent(t, n)
	netlab.Eventually(t, node.Patience, answers)
	if now := n.List(t)[0]; now.ContainerID != old.ContainerID || now.Address == old.Address {
		t.Errorf("%s has %s; want %s with a new address", now.ContainerID, now.Address, old.ContainerID)
	}
	if left := node.Rules(t, old.Address.String()+":80"); len(left) > 0 {
		t.Errorf("a port leads to the old address: %q", left)
	}
}
