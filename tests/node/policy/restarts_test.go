package policy

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestANewEndpointInheritsOnlyWhatCloses(t *testing.T) {
	n := node.New(t, node.PodPool)
	listed := netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":81")
	other := netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":82")
	edit := func(t *testing.T, args ...string) {
		netlab.Run(t, n.Daemon, append(args, "--config", n.Config)...)
	}
	restart := func(t *testing.T, w *node.Workload, kind string, keys node.Keys) *node.Workload {
		w.Stop()
		netlab.Must(t, n.Del(t, w.Endpoint))
		return n.BootWorkload(t, kind, "box", keys)
	}
	confined := func(t *testing.T, kind string) *node.Workload {
		w := n.BootWorkload(t, kind, "box", nil)
		edit(t, "policy", "allow", "box", listed)
		return w
	}
	list := func(entries ...string) node.Keys { return node.Keys{"list": node.Keys{"entries": entries}} }
	wantList := func(t *testing.T, w *node.Workload) {
		t.Helper()
		netlab.MustConnect(t, w.Namespace, listed)
		netlab.MustNotConnect(t, w.Namespace, other)
	}
	wantClosed := func(t *testing.T, w *node.Workload) {
		t.Helper()
		netlab.MustNotConnect(t, w.Namespace, listed)
		netlab.MustNotConnect(t, w.Namespace, other)
	}
	for _, kind := range []string{"veth", "tap", "multikernel"} {
		n.Run(t, kind, func(t *testing.T) {
			w := restart(t, confined(t, kind), kind, nil)
			netlab.MustNotConnect(t, w.Namespace, other)
			edit(t, "policy", "allow", "box", other)
			netlab.MustConnect(t, w.Namespace, other)
			netlab.MustNotConnect(t, w.Namespace, listed)
			w.Stop()
		})
	}
	n.Run(t, "a reboot", func(t *testing.T) {
		w := confined(t, "veth")
		n.Kill(t)
		record := n.Dir + "/state/endpoints/" + w.Endpoint.Generation.String() + ".json"
		netlab.Run(t, "sed", "-i", "s/"+w.Endpoint.Namespace.BootID+"/earlier/", record)
		n.Start(t)
		wantClosed(t, restart(t, w, "veth", nil))
	})
	n.Run(t, "an empty list gives way to that of an ADD", func(t *testing.T) {
		w := restart(t, confined(t, "veth"), "veth", nil)
		w = restart(t, w, "veth", nil)
		wantClosed(t, w)
		wantList(t, restart(t, w, "veth", list(listed)))
	})
	n.Run(t, "what policy set has closed stays so", func(t *testing.T) {
		w := n.BootWorkload(t, "veth", "box", list(listed, other))
		n.Confine(t, "box", listed)
		wantList(t, restart(t, w, "veth", list(listed, other)))
	})
	n.Run(t, "also if the next ADD has more", func(t *testing.T) {
		ports := func(more string) node.Keys {
			return node.WithPolicy(`{"egress":[{"to":[{"cidr":"0.0.0.0/0"}],"protocol":"tcp",` +
				`"ports":[{"port":81},{"port":82}` + more + `]}]}`)
		}
		w := n.BootWorkload(t, "veth", "box", list(listed, other))
		n.Confine(t, "box", listed)
		w = restart(t, w, "veth", list(listed, other, "192.0.2.1"))
		wantList(t, w)
		edit(t, "policy", "remove", "box")
		w = restart(t, w, "veth", ports(""))
		n.Confine(t, "box", "0.0.0.0/0:81")
		wantList(t, restart(t, w, "veth", ports(`,{"port":83}`)))
	})
	n.Run(t, "allow undoes a revocation for good", func(t *testing.T) {
		w := n.BootWorkload(t, "veth", "box", list(listed))
		edit(t, "policy", "revoke", "box", listed)
		w = restart(t, w, "veth", list(listed))
		edit(t, "policy", "allow", "box", listed)
		for range 2 {
			w = restart(t, w, "veth", list(listed))
			wantList(t, w)
		}
	})
	n.Run(t, "audit mode ends", func(t *testing.T) {
		w := n.BootWorkload(t, "veth", "box", list(listed))
		edit(t, "policy", "audit", "box")
		wantList(t, restart(t, w, "veth", list(listed)))
	})
	n.Run(t, "policy remove ends them", func(t *testing.T) {
		w := confined(t, "veth")
		edit(t, "policy", "remove", "box")
		netlab.MustConnect(t, restart(t, w, "veth", nil).Namespace, other)
	})
	n.Run(t, "a damaged file closes", func(t *testing.T) {
		netlab.Must(t, n.Del(t, confined(t, "veth").Endpoint))
		files, _ := filepath.Glob(n.Dir + "/state/policies/*.edits")
		if len(files) != 1 {
			t.Fatalf("got the files %q, want one", files)
		}
		netlab.Must(t, os.Truncate(files[0], 9))
		w := n.BootWorkload(t, "veth", "box", nil)
		netlab.MustNotConnect(t, w.Namespace, listed)
		edit(t, "policy", "remove", "box")
		netlab.MustConnect(t, w.Namespace, other)
	})
	n.Run(t, "the runtime's policy", func(t *testing.T) {
		const both = `{"egress":[{"to":[{"cidr":"0.0.0.0/0"}],"protocol":"tcp","ports":[{"port":81},{"port":82}]}]}`
		w := n.BootWorkload(t, "veth", "box", node.WithPolicy(node.RejectAllBut(81)))
		netlab.Contains(t, told(n, "policy", "remove", "box"), "egressDefault: allow", "exit status 4")
		wantList(t, w)
		w = restart(t, w, "veth", nil)
		netlab.MustConnect(t, w.Namespace, other) // it was no edit
		w = restart(t, w, "veth", node.WithPolicy(both))
		edit(t, "policy", "revoke", "box", "0.0.0.0/0:82")
		w = restart(t, w, "veth", node.WithPolicy(both))
		wantList(t, w)
		edit(t, "policy", "deny", "box", listed)
		w = restart(t, w, "veth", node.WithPolicy(`{"egressDefault":"allow"}`))
		netlab.MustConnect(t, w.Namespace, other)
		netlab.MustNotConnect(t, w.Namespace, listed)
	})
	n.Run(t, "a new list of the ADD counts", func(t *testing.T) {
		w := n.BootWorkload(t, "veth", "box", nil)
		n.Confine(t, "box", other)
		w = restart(t, w, "veth", list(listed))
		wantList(t, w)

		edit(t, "policy", "allow", "box", other)
		w = restart(t, w, "veth", list(listed))
		wantList(t, w)
		edit(t, "policy", "revoke", "box", listed)
		w = restart(t, w, "veth", list(listed, "192.0.2.1"))
		netlab.MustNotConnect(t, w.Namespace, other)
		netlab.MustNotConnect(t, w.Namespace, listed)
		edit(t, "policy", "remove", "box")

		base := node.Keys{"policy": node.Keys{"egressDefault": "reject"}}
		w = restart(t, w, "veth", base)
		edit(t, "policy", "allow", "box", listed)
		wantClosed(t, restart(t, w, "veth", base))
	})
	n.Run(t, "a workload that is cut off stays so", func(t *testing.T) {
		w := n.BootWorkload(t, "veth", "box", list(listed))
		n.Confine(t, "box", "{egressDefault: reject}")
		for _, keys := range []node.Keys{list(listed, other), node.WithPolicy(node.RejectAllBut(81)), nil, list(listed)} {
			w = restart(t, w, "veth", keys)
			netlab.MustNotConnect(t, w.Namespace, listed)
		}
		edit(t, "policy", "remove", "box")
		wantList(t, w)
	})
	n.Run(t, "a list with the same meaning is not new", func(t *testing.T) {
		w := n.BootWorkload(t, "veth", "box", list(listed, other))
		n.Confine(t, "box", listed)
		keys := list(listed, other)
		keys["policy"] = node.Keys{"egressDefault": "reject"}
		wantList(t, restart(t, w, "veth", keys))
		edit(t, "policy", "remove", "box")
	})
	n.Run(t, "ingress rules do not end a later list", func(t *testing.T) {
		const ingress = `{"ingress":[{"protocol":"icmp"}]}`
		keys := node.Keys{"mode": "veth", "list": node.Keys{"entries": []string{listed}}}
		w := n.BootWorkload(t, "veth", "box", nil)
		n.Confine(t, "box", ingress)
		wantList(t, restart(t, w, "veth", keys))

		keys["runtimeConfig"] = node.Keys{"policy": json.RawMessage(ingress)}
		node.WantCode(t, addOther(t, n, keys), 7, "says nothing about egress")
	})
}

// addOther tries to start a second pod.
func addOther(t *testing.T, n *node.Node, keys node.Keys) error {
	keys["mode"] = "veth"
	call := node.Call{Verb: "ADD", ContainerID: "other", Netns: netlab.New(t).Path(), IfName: "eth0", Config: keys}
	_, err := n.CNI(t, call)
	return err
}
