package node

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
)

// notEnforced matches the warnings about mknetd's work. Those about odd rules are expected here.
var notEnforced = regexp.MustCompile(`warning: .*(cannot write|not enforced|is closed: it|allows nothing|does not exist|is not configured)`)

// ApplyPolicy applies documents with the mknetd command.
func (n *Node) ApplyPolicy(t *testing.T, text string) (answer string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "policy.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	out := netlab.Run(t, "sh", "-c", `"$@" 2>&1`, "sh", n.Daemon, "policy", "apply", "-f", path, "--config", n.Config)
	if notEnforced.MatchString(out) {
		t.Fatalf("policy apply: %s", out)
	}
	n.applied = append(n.applied, text)
	return out
}

// deletePolicies deletes the documents of ApplyPolicy.
func (n *Node) deletePolicies(t *testing.T) {
	t.Helper()
	for _, text := range n.applied {
		netlab.Run(t, n.Daemon, "policy", "delete", "-f", netlab.WriteFile(t, text), "--config", n.Config)
	}
	n.applied = nil
}

// Document returns one policy document.
func Document(kind, name, spec string) string {
	return fmt.Sprintf("---\napiVersion: mknet.internal/v1\nkind: %s\nmetadata: {name: %s}\nspec: %s\n", kind, name, spec)
}

// Confine sets the own policy of an endpoint.
func (n *Node) Confine(t *testing.T, name, policy string) {
	t.Helper()
	netlab.Run(t, n.Daemon, "policy", "set", name, "-f", netlab.WriteFile(t, policy), "--config", n.Config)
}

// FlowsOf returns the flow records of an endpoint.
func (n *Node) FlowsOf(t *testing.T, name string) (all []api.Flow) {
	t.Helper()
	netlab.Must(t, n.Client(t).Flows(t.Context(), api.FlowRequest{Endpoint: name}, func(page api.FlowPage) error {
		all = append(all, page.Flows...)
		return nil
	}))
	return all
}

// RejectAllBut returns an own policy that allows only one TCP port.
func RejectAllBut(port int) string {
	return fmt.Sprintf(`{"egress":[{"protocol":"tcp","ports":[{"port":%d}]}],"egressDefault":"reject"}`, port)
}

// WithPolicy returns the keys for an ADD with an own policy.
func WithPolicy(text string) Keys {
	return Keys{"podAccess": "allow", "hostAccess": "allow", "runtimeConfig": Keys{"policy": json.RawMessage(text)}}
}

// ClosePort82 denies connections to TCP port 82 for all endpoints.
const ClosePort82 = `apiVersion: mknet.internal/v1
kind: NetworkACL
metadata: {name: admin}
spec: {egress: [{priority: 1, action: deny, protocol: tcp, ports: [{port: 82}]}, {priority: 2, action: allow}]}
---
apiVersion: mknet.internal/v1
kind: Attachment
metadata: {name: admin}
spec: {networkACLRef: {name: admin}, pools: [pods, children]}
`

// OnlyPort80 admits only TCP port 80 to the endpoints named w-*.
const OnlyPort80 = `apiVersion: mknet.internal/v1
kind: SecurityGroup
metadata: {name: web}
spec: {ingress: [{protocol: tcp, ports: [{port: 80}]}]}
---
apiVersion: mknet.internal/v1
kind: Attachment
metadata: {name: web}
spec: {securityGroupRefs: [{name: web}], endpoints: [{name: "w-*"}]}
`
