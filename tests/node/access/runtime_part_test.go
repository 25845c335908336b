package access

import (
	"fmt"
	"io"
	"net"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// tenant is a micro-VM that listens on the ports 80 to 82.
type tenant struct {
	*node.Workload
	n *node.Node
}

func bootTenant(t *testing.T, n *node.Node, part api.RuntimePart) tenant {
	w := n.BootWorkload(t, "tap", "web", node.Keys{"list": part})
	netlab.ListenSilentlyIn(t, w.Namespace, netlab.IPv4)
	return tenant{w, n}
}

func (w tenant) put(t *testing.T, part api.RuntimePart) (api.List, error) {
	return w.n.Client(t).SetRuntimePart(t.Context(), w.Endpoint.Generation, part)
}

func (w tenant) mustPut(t *testing.T, part api.RuntimePart) api.List {
	t.Helper()
	list, err := w.put(t, part)
	netlab.Must(t, err)
	return list
}

// putReply sends the reply of a GET back, after a command of sed has edited it.
func (w tenant) putReply(filter string) (string, error) {
	const script = `list() { curl -sS --fail-with-body --unix-socket "$0" "http://mknetd/v1/endpoints/$G/list" "$@"; }
		G=$1; list | sed "$2" | list -X PUT -H 'Content-Type: application/json' -d @-`
	return netlab.Try("sh", "-c", script, w.n.Socket, w.Endpoint.Generation.String(), filter)
}

func (w tenant) record(t *testing.T) *endpoint.Endpoint {
	return w.n.Endpoint(t, w.Endpoint.Generation)
}

// hostEnd returns the address of a published port.
func hostEnd(port string) string { return port[:strings.LastIndex(port, ":")] }

func TestRuntimePart(t *testing.T) {
	n := node.New(t, node.PodPool)
	a := netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":81")
	b := netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":82")
	slow := &endpoint.Bandwidth{EgressRate: 8e6}
	fast := &endpoint.Bandwidth{EgressRate: 8e7}

	n.Run(t, "an ADD and a PUT take the same object", func(t *testing.T) {
		w := bootTenant(t, n, api.RuntimePart{Entries: []string{a}, Published: []string{"0:80", "8001:81"}, Bandwidth: slow})
		first := w.record(t)
		free := hostEnd(first.Ports[1])
		mustAccept(t, nil, free)
		mustAccept(t, nil, "127.0.0.1:8001")
		netlab.MustConnect(t, w.Namespace, a)
		netlab.MustNotConnect(t, w.Namespace, b)
		if !reflect.DeepEqual(first.Bandwidth, slow) {
			t.Errorf("the ADD's limit is %v", first.Bandwidth)
		}
		list := w.mustPut(t, api.RuntimePart{Entries: []string{b}, Published: []string{"0:80", "8001:82"}, Bandwidth: fast})
		want := &api.RuntimePart{
			Mode: api.ListEnforce, Entries: []string{b}, Bandwidth: fast,
			Published: []string{"127.0.0.1:8001:82/tcp", first.Ports[1]},
		}
		if !reflect.DeepEqual(list.Runtime, want) || list.Result != "changed" {
			t.Errorf("got %+v (%s), want %+v", list.Runtime, list.Result, want)
		}
		n.Kill(t)
		n.Start(t)
		netlab.MustConnect(t, w.Namespace, b)
		netlab.MustNotConnect(t, w.Namespace, a)
		mustAccept(t, nil, free)
		mustAccept(t, nil, "127.0.0.1:8001")
		netlab.Must(t, n.Check(t, w.Endpoint))

		w.mustPut(t, api.RuntimePart{Mode: api.ListNone, Entries: []string{"!" + b}})
		netlab.MustConnect(t, w.Namespace, a)
		netlab.MustNotConnect(t, w.Namespace, b)
		netlab.MustNotConnect(t, nil, free)
		netlab.Must(t, n.Check(t, w.Endpoint))
		w.Stop()
	})
	n.Run(t, "unchanged connections stay", func(t *testing.T) {
		w := bootTenant(t, n, api.RuntimePart{Entries: []string{netlab.InternetAddr + ":*"}, Published: []string{"0:90"}})
		var l net.Listener
		var err error
		w.Do(t, func() { l, err = net.Listen("tcp", ":90") })
		netlab.Must(t, err)
		defer l.Close()
		visitor, err := net.Dial("tcp", hostEnd(w.record(t).Ports[0]))
		netlab.Must(t, err)
		defer visitor.Close()
		served, err := l.Accept()
		netlab.Must(t, err)
		defer served.Close()
		client, server := n.Connect(t, w.Workload)
		w.mustPut(t, api.RuntimePart{
			Entries: []string{netlab.InternetAddr + ":*", "!" + b}, Published: []string{"0:90", "0:80"}, Bandwidth: fast,
		})
		for from, to := range map[net.Conn]net.Conn{visitor: served, client: server} {
			netlab.Must(t, to.SetDeadline(time.Now().Add(node.Patience)))
			_, err := from.Write([]byte{1})
			netlab.Must(t, err)
			_, err = io.ReadFull(to, make([]byte, 1))
			netlab.Must(t, err)
		}
		w.Stop()
	})
	n.Run(t, "a refused PUT changes nothing", func(t *testing.T) {
		taken := netlab.ServeTCP(t, nil, "127.0.0.1:8009")
		w := bootTenant(t, n, api.RuntimePart{Entries: []string{a}, Published: []string{"8001:81"}, Bandwidth: slow})
		before := w.record(t)
		for cause, part := range map[string]api.RuntimePart{
			taken:          {Entries: []string{b}, Published: []string{"8001:82", "8002:80", "8009:80"}},
			"entries":      {Entries: []string{"no entry"}, Published: []string{"8002:80"}},
			"published":    {Entries: []string{b}, Published: []string{"0"}},
			"egressRate":   {Entries: []string{b}, Bandwidth: &endpoint.Bandwidth{EgressRate: 1}},
			"the mode":     {Mode: "open"},
			"no allow":     {Mode: api.ListNone, Entries: []string{b}},
			"localhost:":   {Entries: []string{"localhost:80"}},
			"the policy i": {Entries: manyNetworks(), Published: []string{"8001:82", "8002:80"}, Bandwidth: fast},
		} {
			if _, err := w.put(t, part); err == nil || !strings.Contains(err.Error(), cause) {
				t.Errorf("want an error about %q, got %.200v", cause, err)
			}
			after := w.record(t)
			after.UpdatedAt = before.UpdatedAt
			if !reflect.DeepEqual(after, before) {
				t.Fatalf("%s: the record has changed to %+v", cause, after)
			}
		}
		mustAccept(t, nil, "127.0.0.1:8001")
		netlab.ServeTCP(t, nil, "127.0.0.1:8002") // mknetd has freed it
		netlab.MustNotConnect(t, w.Namespace, b)
		netlab.Must(t, n.Check(t, w.Endpoint))
		w.Stop()
	})
	n.Run(t, "a kill leaves one whole part", func(t *testing.T) {
		parts := []api.RuntimePart{
			{Mode: api.ListEnforce, Entries: []string{a}, Published: []string{"127.0.0.1:8001:81/tcp"}, Bandwidth: slow},
			{Mode: api.ListEnforce, Entries: []string{b}, Published: []string{"127.0.0.1:8002:82/tcp"}},
		}
		w := bootTenant(t, n, parts[0])
		for round := range 4 {
			c := n.Client(t)
			var calls sync.WaitGroup
			calls.Go(func() {
				var err error
				for i := 0; err == nil; i++ { // until the kill
					_, err = c.SetRuntimePart(t.Context(), w.Endpoint.Generation, parts[i%2])
				}
			})
			time.Sleep(time.Duration(60+17*round) * time.Millisecond)
			n.Kill(t)
			calls.Wait()
			n.Start(t)
			list, err := n.Client(t).EndpointList(t.Context(), w.Endpoint.Generation)
			netlab.Must(t, err)
			i := slices.IndexFunc(parts, func(p api.RuntimePart) bool { return reflect.DeepEqual(&p, list.Runtime) })
			if i < 0 {
				t.Fatalf("the part is a mixture: %+v", list.Runtime)
			}
			netlab.Eventually(t, node.Patience, func() error { return n.Check(t, w.Endpoint) })
			netlab.MustConnect(t, w.Namespace, parts[i].Entries[0])
			netlab.MustNotConnect(t, w.Namespace, parts[1-i].Entries[0])
			mustAccept(t, nil, hostEnd(parts[i].Published[0]))
			netlab.MustNotConnect(t, nil, hostEnd(parts[1-i].Published[0]))
		}
		w.Stop()
	})
	n.Run(t, "an operator's edits stay on top", func(t *testing.T) {
		part := api.RuntimePart{Entries: []string{a, b}, Published: []string{"8001:81"}, Bandwidth: fast}
		w := bootTenant(t, n, part)
		policyCommand(t, n, "revoke web "+a+" -p 8001:81", "web changed")
		policyCommand(t, n, "allow web 192.0.2.1 -p 8002:82", "web changed")
		netlab.Must(t, n.Client(t).SetBandwidth(t.Context(), w.Endpoint.Generation, *slow))
		w.mustPut(t, api.RuntimePart{})
		list := w.mustPut(t, part)
		netlab.Contains(t, strings.Join(list.Warnings, "\n"), "policy remove", "closed the port", "operator's limit")
		netlab.MustNotConnect(t, w.Namespace, a)
		netlab.MustConnect(t, w.Namespace, b)
		ep := w.record(t)
		if !slices.Equal(ep.Ports, []string{"127.0.0.1:8002:82/tcp"}) || !reflect.DeepEqual(ep.Bandwidth, slow) {
			t.Errorf("the ports are %q, and the limit is %v", ep.Ports, ep.Bandwidth)
		}
		out, err := w.putReply("")
		netlab.Must(t, err)
		netlab.Contains(t, out, `"result":"unchanged"`)
		out, _ = w.putReply(`s/"allow":\[/&"192.0.2.2",/`)
		netlab.Contains(t, out, "FAILED_PRECONDITION")

		policyCommand(t, n, "remove web", "web changed")
		netlab.MustConnect(t, w.Namespace, a)
		netlab.Must(t, n.Client(t).SetBandwidth(t.Context(), w.Endpoint.Generation, *fast))
		w.mustPut(t, api.RuntimePart{})
		if limit := w.record(t).Bandwidth; limit != nil {
			t.Errorf("the limit %v stays after the operator has returned to that of the runtime", limit)
		}
		w.Stop()
	})
	n.Run(t, "an ADD with a taken port leaves nothing", func(t *testing.T) {
		netlab.ServeTCP(t, nil, "127.0.0.1:8019")
		keys := node.Keys{"mode": "tap", "list": api.RuntimePart{Published: []string{"8018:80", "8019:80"}}}
		call := node.Call{Verb: "ADD", ContainerID: "web", Netns: netlab.New(t).Path(), IfName: "eth0", Config: keys}
		_, err := n.CNI(t, call)
		if err == nil || len(n.List(t)) > 0 {
			t.Errorf("got the error %v, and the endpoints %v", err, n.List(t))
		}
		netlab.ServeTCP(t, nil, "127.0.0.1:8018")
	})
	n.Run(t, "the network's denials stay", func(t *testing.T) {
		w := tenant{n.BootWorkload(t, "veth", "web", node.Keys{"policy": node.Keys{"deny": []string{b}}}), n}
		w.mustPut(t, api.RuntimePart{Entries: []string{a, b}})
		netlab.MustConnect(t, w.Namespace, a)
		netlab.MustNotConnect(t, w.Namespace, b)
		if _, err := w.put(t, api.RuntimePart{Published: []string{"80"}}); api.CodeOf(err) != api.InvalidArgument {
			t.Errorf("a pod's ports: %v", err)
		}
	})
	n.Run(t, "an empty part is closed beside egressDefault allow", func(t *testing.T) {
		keys := node.Keys{
			"policy":        node.Keys{"egressDefault": "allow", "deny": []string{b}},
			"runtimeConfig": node.Keys{"list": node.Keys{}},
		}
		w := tenant{n.BootWorkload(t, "veth", "web", keys), n}
		netlab.MustNotConnect(t, w.Namespace, a)
		w.mustPut(t, api.RuntimePart{Mode: api.ListNone})
		netlab.MustConnect(t, w.Namespace, a)
		w.mustPut(t, api.RuntimePart{})
		netlab.MustNotConnect(t, w.Namespace, a)
	})
	n.Run(t, "an operator's mode holds if the network's policy has it already", func(t *testing.T) {
		w := tenant{n.BootWorkload(t, "veth", "web", node.Keys{"policy": node.Keys{"egressDefault": "reject"}}), n}
		policyCommand(t, n, "enforce web", "web unchanged")
		w.mustPut(t, api.RuntimePart{Mode: api.ListAudit})
		netlab.MustNotConnect(t, w.Namespace, a)
	})
	n.Run(t, "what set has dropped stays closed after a PUT and a restart", func(t *testing.T) {
		keys := node.Keys{"list": api.RuntimePart{Entries: []string{a, b}}}
		w := tenant{n.BootWorkload(t, "veth", "web", keys), n}
		n.Confine(t, "web", a)
		w.mustPut(t, api.RuntimePart{})
		netlab.Must(t, n.Del(t, w.Endpoint))
		w = tenant{n.BootWorkload(t, "veth", "web", keys), n}
		netlab.MustConnect(t, w.Namespace, a)
		netlab.MustNotConnect(t, w.Namespace, b)
	})
	n.Run(t, "a POST of the part names the PUT", func(t *testing.T) {
		w := bootTenant(t, n, api.RuntimePart{})
		_, err := n.Client(t).ChangeEndpointList(t.Context(), w.Endpoint.Generation, api.ListRequest{Entries: []string{a}})
		netlab.Contains(t, fmt.Sprint(err), "a runtime uses PUT")
		netlab.MustNotConnect(t, w.Namespace, a)
		w.Stop()
	})
	n.Run(t, "errors name fields and no commands", func(t *testing.T) {
		w := bootTenant(t, n, api.RuntimePart{})
		for body, want := range map[string]string{
			`{"mode":"off"}`:                    "or none",
			`{"entries":["@npm"]}`:              "the mode learn",
			`{"entries":["localhost:80"]}`:      "entries: localhost:PORT",
			`{"bandwidth":{"egressRate":null}}`: "body: egressRate is null",
		} {
			out, _ := w.putReply("s/.*/" + body + "/")
			if !strings.Contains(out, want) || strings.Contains(out, "mknetd ") {
				t.Errorf("%s: got %s, want %q", body, out, want)
			}
		}
		w.Stop()
		netlab.Must(t, n.Del(t, w.Endpoint))
		if _, err := w.put(t, api.RuntimePart{}); err == nil || strings.Contains(err.Error(), "mknetd endpoints") {
			t.Errorf("a deleted endpoint: %v", err)
		}
	})
	n.Run(t, "only an operator's edits are inherited, and they are named", func(t *testing.T) {
		part := api.RuntimePart{Entries: []string{a, b}}
		w := bootTenant(t, n, part)
		restart := func() {
			w.Stop()
			netlab.Must(t, n.Del(t, w.Endpoint))
			w = bootTenant(t, n, part)
		}
		w.mustPut(t, api.RuntimePart{Entries: []string{"!" + a}})
		restart()
		netlab.MustConnect(t, w.Namespace, a)
		policyCommand(t, n, "revoke web "+a, "web changed")
		restart()
		netlab.MustNotConnect(t, w.Namespace, a)
		cure := "policy remove " + w.Endpoint.Generation.Short()
		for _, command := range []string{"endpoints", "endpoints web", "policy show web", "trace web " + a} {
			out, _ := exec.Command(n.Daemon, strings.Fields(command+" --config "+n.Config)...).CombinedOutput()
			netlab.Contains(t, string(out), "the revocation of "+a, cure)
		}
		netlab.Contains(t, netlab.Output(t, "cat", n.Dir+"/mknetd.log"), cure)
		n.Command(strings.Fields(cure)...)
		netlab.MustConnect(t, w.Namespace, a)
		if inherited := w.record(t).Inherited; inherited != nil {
			t.Errorf("the endpoint has still inherited %q", inherited)
		}
		w.Stop()
	})
}

// manyNetworks returns more entries than a policy may have.
func manyNetworks() (entries []string) {
	for i := range 2100 {
		entries = append(entries, net.IPv4(198, 51, byte(i/100), byte(i%100*2)).String())
	}
	return entries
}
