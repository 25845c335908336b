package cli

import (
	"os"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

const egressOnly = `apiVersion: mknet.internal/v1
kind: Attachment
metadata: {name: out}
spec: {securityGroupRefs: [{name: out}], endpoints: [{namespace: shop, name: web}]}
---
apiVersion: mknet.internal/v1
kind: SecurityGroup
metadata: {name: out}
spec:
  egress: [{protocol: tcp}]
`

// A group without an ingress rule closes ingress. Each command that an operator would try
// names the group. The pod is a job of Nomad.
func TestGroupWithoutIngressRules(t *testing.T) {
	n := node.New(t, "pools: [{name: pods, prefix: 10.90.0.0/24}]")
	pod := netlab.New(t)
	ep := n.AddCall(t, node.Call{
		ContainerID: "c1", Netns: pod.Path(), IfName: "eth0", Config: map[string]any{"mode": "veth"},
		Args: "IgnoreUnknown=true;NOMAD_NAMESPACE=shop;NOMAD_JOB_ID=web",
	})
	server := netlab.ServeTCP(t, pod, ep.Address.String()+":80")
	file := t.TempDir() + "/policy.yaml"
	write := func(text string) {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	says := func(command string, words ...string) {
		t.Helper()
		out := netlab.Run(t, "sh", "-c", n.Daemon+" "+command+" --config "+n.Config+" 2>&1")
		for _, w := range words {
			if text, absent := strings.CutPrefix(w, "not "); strings.Contains(out, text) == absent {
				t.Errorf("mknetd %s: want %q in\n%s", command, w, out)
			}
		}
	}
	const warning = "warning: SecurityGroup/out has no ingress rule"
	write(egressOnly)
	says("policy apply --dry-run -f "+file, "securitygroup/out created (dry run)", warning)
	netlab.MustConnect(t, nil, server)
	says("policy apply -f "+file, "endpoints: 1", warning, "not dry run")
	netlab.MustNotConnect(t, nil, server)
	traced{"closed", []string{netlab.HostAddr, "shop/web:80"}, 1, []string{"sg drop (no rule matches in SecurityGroup/out)"}}.run(t, n)
	says("endpoints web", "policies:\n- SecurityGroup/out", "not chain", "not transitHost", "not createdSinceBoot")
	says("endpoints web -o yaml", "createdSinceBoot")
	n.DoctorSilent(t)

	write(egressOnly + "  ingress: [{protocol: all}]\n") // the advice of the warning
	says("policy apply -f "+file, "not warning")
	netlab.MustConnect(t, nil, server)
	says("policy delete attachment/typo", "attachment/typo does not exist")
	says("policy delete -f "+file, "attachment/out deleted", "securitygroup/out deleted", "not does not exist")
	says("endpoints web", "not policies:")
}
