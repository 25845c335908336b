package cli

import (
	"net"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/net/dns/dnsmessage"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// addReplica adds an allocation of the Nomad job web.
func addReplica(t *testing.T, n *node.Node, id string) *node.Workload {
	ns := netlab.New(t)
	args := "IgnoreUnknown=true;NOMAD_NAMESPACE=default;NOMAD_JOB_ID=web"
	ep := n.AddCall(t, node.Call{ContainerID: id, Netns: ns.Path(), IfName: "eth0", Args: args, Config: node.Keys{"mode": "veth"}})
	return &node.Workload{Namespace: ns, Endpoint: ep}
}

// confineWeb lets the job web reach only example.org.
func confineWeb(t *testing.T, n *node.Node) {
	n.ApplyPolicy(t, node.Document("SecurityGroup", "web", "{egressDefault: reject, egress: [{to: [{domain: example.org}]}]}")+
		node.Document("Attachment", "web", "{securityGroupRefs: [{name: web}], endpoints: [{name: web}]}"))
}

// wantOutput compares standard output, standard error and the status of a command with a pattern.
func wantOutput(t *testing.T, n *node.Node, line, pattern string) {
	t.Helper()
	out := netlab.Run(t, "sh", append([]string{"-c", `"$@" 2>&1; echo status $?`, "sh", n.Daemon}, strings.Fields(line+" --config "+n.Config)...)...)
	if !regexp.MustCompile(pattern).MatchString(out) {
		t.Errorf("mknetd %s: want %s, got\n%s", line, pattern, out)
	}
}

func testEndpointsAreSortedAndFiltered(t *testing.T, n *node.Node) {
	confineWeb(t, n)
	const long = "a-name-that-is-longer-than-the-narrow-column"
	n.AddWorkload(t, "tap", "vm-idle", nil)
	n.AddWorkload(t, "multikernel", "child", nil)
	addReplica(t, n, "alloc-1")
	vm := n.AddWorkload(t, "tap", "vm-busy", node.WithPolicy(node.RejectAllBut(80)))
	vm.PlugTAP(t)
	n.AddWorkload(t, "veth", long, nil)
	only := func(names ...string) string { return `^NAME .*\n` + strings.Join(names, ` .*\n`) + ` .*\nstatus 0` }
	for line, want := range map[string]string{
		"": `^NAME +ADDRESS +STATE +SHIM +GENERATION\na-name.*\nchild .*\ndefault/web .*\nvm-busy .*\nvm-idle .*\nstatus 0`,
		"-o wide": `GENERATION +MODE +NETWORK +POLICY +AGE +GUEST +CONTAINER\n` + long + ` .* veth +mknet +- +\d+[sm] +- +` + long +
			`\nchild .* no +child\ndefault/web .* SecurityGroup/web .* alloc-1\nvm-busy .* tap +mknet +own .* yes +vm-busy\nvm-idle .* no +vm-idle\n`,
		"--name vm-*":              only("vm-busy", "vm-idle"),
		"--name web":               only("default/web"),
		"--namespace default":      only("default/web"),
		"--mode tap --policy none": only("vm-idle"),
		"--policy own":             only("vm-busy"),
		"--policy web":             only("default/web"),
		"--policy sg/web":          only("default/web"),
		"--guest no":               only("child", "vm-idle"),
		"vm-busy -o wide":          only("vm-busy"),
		"--mode none":              `must be one of .*veth.*\nstatus 2`,
		"--guest maybe":            `yes or no\nstatus 2`,
		"--name [":                 `pattern.*\nstatus 2`,
	} {
		wantOutput(t, n, "endpoints "+line, want)
	}
	vm.Stop()
	wantOutput(t, n, "endpoints --guest no --mode tap", only("vm-busy", "vm-idle"))
}

func testReplicasShareAName(t *testing.T, n *node.Node) {
	confineWeb(t, n)
	netlab.ServeDNS(t, n.Internet, netlab.InternetAddr+":53", netlab.DNSZone(300, func(string) []string { return []string{"203.0.113.1"} }))
	server := netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":80")
	a, b := addReplica(t, n, "alloc-a"), addReplica(t, n, "alloc-b")
	other := n.BootWorkload(t, "veth", "other", node.WithPolicy(node.RejectAllBut(81)))
	n.StartNames(t)
	for _, w := range []*node.Workload{other, a, other, b, other} {
		w.Rejected(t, "tcp", server)
	}
	lookUp := func(c net.Conn) {
		_, err := netlab.AskDNS(c, netlab.DNSQuery("example.org", dnsmessage.TypeA))
		netlab.Must(t, err)
	}
	lookUp(b.Dial(t, "udp", netlab.InternetAddr+":53"))
	n.Confine(t, "alloc-a", "egressDefault: reject")
	first, second := "default/web@"+a.Addr(), "default/web@"+b.Addr()
	for line, want := range map[string]string{
		"endpoints web":           `^NAME.*\ndefault/web .* alloc-a\ndefault/web .* alloc-b\nstatus 0`,
		"endpoints web -o json":   `(?s)"endpoints".*alloc-a.*alloc-b.*status 0`,
		"flows web":               `^.* ` + first + ` +deny .*\n.* ` + second + ` +deny .*\n.* ` + second + ` +allow dns .*\nstatus 0`,
		"flows --verdict deny":    ` other +deny .*\n.* ` + first + ` +deny `,
		"flows alloc-a":           `^.*:\d\d deny .*\nstatus 0`,
		"addresses web":           `^ENDPOINT.*\n` + second + ` +example.org +203.0.113.1 +\d+[smh]\nstatus 0`,
		"addresses alloc-a":       `^ENDPOINT.*\nstatus 0`,
		"addresses none":          `no endpoint.*\nstatus 4`,
		"policy show web":         `^--- # ` + first + `\n(.*\n)*egressDefault: reject\n(.*\n)*# ` + second + ` has no policy.*\nstatus 0`,
		"policy show web -o json": `(?s)"endpoint": "` + first + `",\s+"policy": {.*status 0`,
		"policy remove web":       `names 2 endpoints.*\nstatus 2`,
		"policy set web -f " + netlab.WriteFile(t, "egressDefault: reject"): `names 2 endpoints.*\nstatus 2`,
	} {
		wantOutput(t, n, line, want)
	}
	wantOutput(t, n, "trace web "+server, `(?s)^no: .*\n`+a.Addr()+` -> .*DROPPED.*\n\nno: .*\n`+b.Addr()+` -> .*DROPPED.*status 1`)

	// A reader goes on where it was, and sees a replica that came later.
	req := api.FlowRequest{Endpoint: "web"}
	read := func() (flows []api.Flow) {
		netlab.Must(t, n.Client(t).Flows(within(t), req, func(page api.FlowPage) error {
			flows, req.After = append(flows, page.Flows...), page.Next
			return nil
		}))
		return flows
	}
	read()
	late := addReplica(t, n, "alloc-c")
	late.Rejected(t, "tcp", server)
	if flows := read(); len(flows) != 1 || flows[0].Generation != late.Endpoint.Generation {
		t.Errorf("want one flow of the new replica, got %+v", flows)
	}

	netlab.Must(t, other.CNI(t, n, "DEL"))
	n.WaitDeleted(t, other.Endpoint)
	wantOutput(t, n, "flows other", `^(.* deny .*\n){3}status 0`)
}
