package access

import (
	"slices"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// One configuration has the capability, and a list for tenants that bring none.
func testListOfTheRuntime(t *testing.T, n *node.Node) {
	own := netlab.ServeTCP(t, n.Internet, netlab.At(netlab.InternetAddr, 7101))
	fallback := netlab.ServeTCP(t, n.Internet, netlab.At(netlab.InternetAddr, 7102))
	for _, c := range []struct {
		name, kind string
		list       any
		reaches    []string
	}{
		{"own", "multikernel", node.Keys{"entries": []string{own}}, []string{own}},
		{"absent", "tap", nil, []string{fallback}},
		{"empty", "veth", node.Keys{}, nil},
		{"none", "tap", node.Keys{"mode": "none"}, []string{own, fallback}},
	} {
		w := n.BootWorkload(t, c.kind, c.name, node.Keys{
			"capabilities":  node.Keys{"list": true},
			"list":          node.Keys{"entries": []string{fallback}},
			"runtimeConfig": node.Keys{"list": c.list},
		})
		for _, site := range []string{own, fallback} {
			if closed := netlab.Closed(w.Namespace, site); closed == slices.Contains(c.reaches, site) {
				t.Errorf("%s: %s is closed: %t", c.name, site, closed)
			}
		}
	}
}

func testPortMappings(t *testing.T, n *node.Node) {
	for _, kind := range []string{"multikernel", "tap"} {
		n.Run(t, kind, func(t *testing.T) {
			w := n.BootWorkload(t, kind, "web", node.Keys{"runtimeConfig": node.Keys{
				"list": node.Keys{"published": []string{"8103:80"}},
				"portMappings": []node.Keys{
					{"hostPort": 8101, "containerPort": 80, "protocol": "TCP", "hostIP": ""},
					{"HostPort": 8102, "ContainerPort": 80, "HostIP": "127.0.0.1"}, // as containerd writes it
				},
			}})
			for _, f := range netlab.Families {
				netlab.ListenSilentlyIn(t, w.Namespace, f)
				mustAccept(t, n.Internet, netlab.At(f.Host, 8101))
			}
			for _, port := range []int{8102, 8103} {
				mustAccept(t, nil, netlab.At("127.0.0.1", port))
				netlab.MustNotConnect(t, n.Internet, netlab.At(netlab.HostAddr, port))
			}
			netlab.Must(t, w.CNI(t, n, "CHECK"))

			second := w.Call
			second.Verb = "ADD"
			second.ContainerID = "second"
			second.Netns = netlab.New(t).Path()
			second.Config = node.Keys{"mode": kind, "runtimeConfig": w.Call.Config["runtimeConfig"]}
			if _, err := n.CNI(t, second); err == nil || len(n.List(t)) != 1 {
				t.Errorf("an ADD with a taken port: %v, with %d endpoints", err, len(n.List(t)))
			}
			w.Stop()
			netlab.Must(t, w.CNI(t, n, "DEL"))
			netlab.MustNotConnect(t, n.Internet, netlab.At(netlab.HostAddr, 8101))
		})
	}
}
