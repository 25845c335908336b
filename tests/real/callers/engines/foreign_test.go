//go:build callers

package engines

import (
	"testing"
)

func TestForeignLinkInDocker(t *testing.T) { foreignLinkIsNamed(t, "docker") }
func TestForeignLinkInPodman(t *testing.T) { foreignLinkIsNamed(t, "podman") }

func foreignLinkIsNamed(t *testing.T, engine string) {
	h := newHost(t, engine, "auditInterval: 1h") // so that only the kernel's report can tell
	h.sh(t, `$E network create -d mknet -o allow=example.org jobs; $E network create -d mknet open
		$E network create --internal inner; $E network create plain
		$E run -d --name job --network jobs --cap-add NET_ADMIN box sleep 600
		$E run -d --name free --network open box sleep 600; $E network connect inner free
		$E exec job sh -ec 'ip link add type veth; ip link set veth0 up'`)
	h.sh(t, "mknetd doctor --check objects")

	named := func(name string) {
		t.Helper()
		text := "leads around the policy of " + name
		h.await(t, "mknetd endpoints --name "+name, "degraded")
		h.sh(t, "mknetd endpoints "+name+" -o json", text)
		h.fails(t, "mknetd doctor --check objects", text)
		h.await(t, "cat "+h.Dir+"/mknetd.log", text)
	}
	h.sh(t, "$E network connect inner job")
	named("job")
	h.sh(t, "$E network disconnect inner job")
	h.await(t, "mknetd endpoints --name job", "READY ")

	// The engine chooses the order of the networks, and mknet can refuse only if it comes last.
	for _, other := range []string{"inner", "plain"} {
		if out, err := h.try("$E run -d --name with-" + other + " --network jobs --network " + other + " box sleep 600"); err == nil {
			named("with-" + other)
		} else {
			t.Log(out)
			h.fails(t, "mknetd endpoints with-"+other)
		}
		h.sh(t, "$E kill with-"+other+" || true; $E rm -f with-"+other)
	}

	// Docker fails here, but leaves its link. podman succeeds, and its DNS server passes queries on.
	h.sh(t, "$E run -d --name late --network jobs box sleep 600; $E network connect plain late || true")
	if h.sh(t, "$E exec late ip -o link | grep -c ,UP") != "2" {
		named("late")
	}
	h.sh(t, "$E kill late; $E rm -f late")

	h.Stop(t)
	h.sh(t, "$E network connect inner job")
	h.Start(t)
	named("job")
}
