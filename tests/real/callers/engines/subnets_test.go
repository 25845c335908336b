//go:build callers

package engines

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

const defaultChildPool = "172.30.0.0/16"

// removeNetworks removes Docker's custom networks one by one, because each script has a time limit.
func (h *host) removeNetworks(t *testing.T) {
	t.Helper()
	for id := range strings.FieldsSeq(h.sh(t, "docker network ls -qf type=custom")) {
		h.sh(t, "docker network rm "+id)
	}
}

// fillDocker makes networks until Docker has no subnet left, and returns the subnets.
func (h *host) fillDocker(t *testing.T, driver string) []string {
	t.Helper()
	h.removeNetworks(t)
	var out string
	var err error
	for i := 1; i <= 40 && err == nil; i++ {
		out, err = h.try(fmt.Sprintf("docker network create -d %s n%d", driver, i))
	}
	if err == nil {
		t.Fatal("Docker has subnets for 40 networks")
	}
	netlab.Contains(t, out, "fully subnetted")
	const show = "docker network ls -qf type=custom | xargs docker network inspect -f '{{(index .IPAM.Config 0).Subnet}}'"
	return strings.Fields(h.sh(t, show+" | sort"))
}

func TestDockerSkipsOnlyTheChildPool(t *testing.T) {
	h := newHost(t, "docker")
	h.await(t, "ip route", "unreachable 172.30.0.0 ")
	h.Stop(t)
	h.sh(t, "mknetd purge")
	want := h.fillDocker(t, "bridge")
	t.Logf("without mknetd: %d bridges", len(want))
	at := slices.Index(want, defaultChildPool)
	if at < 0 {
		t.Fatalf("after a purge, Docker's subnets are %v", want)
	}
	want = slices.Delete(want, at, at+1)
	h.removeNetworks(t)
	h.Start(t)
	h.await(t, "ip route", "unreachable 172.30.0.0 ")
	for _, driver := range []string{"bridge", "mknet"} {
		if got := h.fillDocker(t, driver); !slices.Equal(got, want) {
			t.Errorf("the driver %s gets %v, want %v", driver, got, want)
		}
	}
	h.sh(t, "docker run --rm --network n13 box"+curl+"https://example.org", "site example.org")
	h.wantChildWorks(t)
}

func (h *host) wantChildWorks(t *testing.T) {
	child := h.BootWorkload(t, "multikernel", "child", nil)
	netlab.MustPing(t, child.Namespace, netlab.InternetAddr)
	child.Stop()
	netlab.Must(t, h.Del(t, child.Endpoint))
}

func TestOlderBridgeInTheChildPool(t *testing.T) {
	h := newHost(t, "docker")
	h.Stop(t)
	h.sh(t, "docker network create --subnet "+defaultChildPool+" old; docker run -d --name web --network old"+webServer)
	const noAlarm = "(mknetd doctor; mknetd config check; true) 2>&1 | (! grep overlaps)"
	h.sh(t, "set +e; "+noAlarm)
	h.Start(t)
	h.sh(t, "set +e; "+noAlarm)
	h.sh(t, "docker run --rm --network old box"+curl+"http://web https://example.org", "sibling", "site example.org")

	_, err := h.CNI(t, node.Call{Verb: "ADD", ContainerID: "refused", Netns: netlab.New(t).Path(), IfName: "eth0"})
	if err == nil {
		t.Fatal("a child has got an address of the bridge")
	}
	netlab.Contains(t, err.Error(), "network of Docker", "childPool: 10.64.0.0/16")
	h.DoctorNames(t, "childPool: 10.64.0.0/16")
	h.Stop(t)
	h.sh(t, "printf '\\nchildPool: 10.64.0.0/16\\n' >>"+h.Config)
	h.Start(t)
	h.wantChildWorks(t)
}

// A list opens the whole subnet, so two networks must never share one.
func TestSubnetsOfBothEngines(t *testing.T) {
	h := newHost(t, "docker")
	h.sh(t, "podman network create -d mknet --subnet 172.18.7.0/24 idle")
	h.fails(t, "docker network create -d mknet --subnet 172.18.0.0/16 clash", "network idle of podman")
	h.await(t, "ip route", "unreachable 172.18.7.0 ")
	h.sh(t, "docker network create -d mknet first; docker network inspect first", "172.19.0.0/16")
	h.fails(t, "podman network create -d mknet --subnet 172.19.7.0/24 clash", "network of Docker")
	h.sh(t, "podman network rm idle; podman network create -d mknet --subnet 172.18.7.0/24 idle")
	h.await(t, "ip route", "unreachable 172.18.7.0 ") // a sweep between the two commands removes it

	h.sh(t, "for i in $(seq 11); do docker network create -d mknet n$i; done; docker network inspect n11", "172.31.0.0/16")

	// Neither engine asks mknet about a bridge.
	h.sh(t, "ip link add podman7 up type bridge; ip address add 172.19.0.254/24 dev podman7")
	h.fails(t, "docker run --rm --network first box true", "the bridge podman7")
	h.sh(t, "ip link del podman7; docker run --rm --network first box true")
}
