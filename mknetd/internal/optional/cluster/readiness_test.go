package cluster

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"mknet/mknetd/internal/kernel/tunnel"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

func readyCondition(status corev1.ConditionStatus, message string) []corev1.NodeCondition {
	return []corev1.NodeCondition{{Type: corev1.NodeReady, Status: status, Message: message}}
}

func TestWhichSilentPeersIsolateANode(t *testing.T) {
	suite.Quick(t)
	const ready, silent = "<nil>", "no other node replies"
	serving := append(readyCondition("True", ""),
		corev1.NodeCondition{Type: corev1.NodeNetworkUnavailable, Status: "False", Reason: "MknetServes"})
	fresh := readyCondition("False", "container runtime network not ready: NetworkReady=false reason:NetworkPluginNotReady")
	for _, c := range []struct {
		name       string
		obstacle   tunnel.Obstacle
		conditions []corev1.NodeCondition
		want       string
	}{
		{"behind a firewall", tunnel.NoHandshake, serving, silent},
		{"with an old handshake", "", serving, silent},
		{"without conditions", tunnel.NoHandshake, nil, silent},
		{"new, behind a firewall", tunnel.NoHandshake, fresh, silent},
		{"new, before its mknetd", tunnel.NoKey, fresh, ready},
		{"with another CNI", tunnel.NoKey, readyCondition("True", ""), ready},
		{"with never", tunnel.NoKey, serving, "Roll out prefer first"},
		{"with never, without kubelet's condition", tunnel.NoKey, serving[1:], "Roll out prefer first"},
		{"dead", tunnel.NoHandshake, readyCondition("Unknown", ""), ready},
		{"shutting down", "", readyCondition("False", "node is shutting down"), ready},
		{"our former Node", tunnel.SharedKey, serving, ready},
	} {
		t.Run(c.name, func(t *testing.T) {
			other := tunnel.Node{Name: "other"}
			other.State = stateOf(&corev1.Node{Status: corev1.NodeStatus{Conditions: c.conditions}})
			if c.obstacle != tunnel.NoKey {
				other.Key = "its key"
			}
			cluster := tunnel.Topology{Others: []tunnel.Node{other}}
			cluster.Encryption.Obstacles = map[string]tunnel.Obstacle{"other": c.obstacle}
			netlab.Must(t, checkIsolation(cluster, false)) // prefer
			cluster.Encryption.Required = true
			netlab.Must(t, checkIsolation(cluster, true)) // a third node replies
			netlab.Contains(t, fmt.Sprint(checkIsolation(cluster, false)), c.want)
			cluster.Encryption.PublicKey = "not in our Node yet"
			if checkIsolation(cluster, false) == nil {
				t.Error("the node is ready before it can know the others' keys")
			}
		})
	}
}

func TestRequireIsReadyOnlyIfItWorks(t *testing.T) {
	const firewall, isolated = " INPUT -p udp --dport 9109 -j DROP", "no other node replies through WireGuard"
	r := newRack(t)
	one, two := r.plug(1), r.plug(2)
	rollOut("require", one)
	two.sh("iptables -A" + firewall)
	two.offerDevice()
	two.launch("require")
	two.await(two.mknetd("ready"), isolated, "n1 (192.0.2.1)")
	_, err := two.cni.CNI(t, node.Call{
		Verb: "ADD", ContainerID: "x", Netns: netlab.New(t).Path(), IfName: "eth0",
		Args: "IgnoreUnknown=1;K8S_POD_NAMESPACE=shop;K8S_POD_NAME=x;K8S_POD_UID=x",
	})
	netlab.Contains(t, fmt.Sprint(err), "takes no pods")
	two.sh("test ! -e " + listDir + "/" + listFile)
	netlab.Contains(t, fmt.Sprint(r.conditions.Load("n2")), "NetworkUnavailable True")

	one.await(one.mknetd("ready"), isolated)
	a := one.pod("a") // it has worked before
	for _, status := range []corev1.ConditionStatus{"Unknown", "True"} {
		object := r.object("n2")
		object.Status.Conditions = readyCondition(status, "")
		r.tell("MODIFIED", "nodes", object)
		if status == "Unknown" {
			one.awaitReady()
		}
	}
	r.register("dead", machineWith("192.0.2.9", "10.244.9.0/24"), one.sh("wg genkey | wg pubkey"))
	two.sh("iptables -D" + firewall)
	two.awaitReady()
	netlab.Contains(t, fmt.Sprint(r.conditions.Load("n2")), "NetworkUnavailable False")
	a.reaches(t, two.pod("b"))

	// The port closes while the session is young, and a rollout begins.
	two.sh("iptables -A" + firewall)
	one.launch("require")
	one.await(one.mknetd("ready"), isolated)
	netlab.Contains(t, fmt.Sprint(r.conditions.Load("n1")), "NetworkUnavailable False")
	if _, err := one.cni.CNI(t, node.Call{Verb: "STATUS"}); err != nil {
		t.Errorf("kubelet would evict the pods: %v", err)
	}
}

func TestWireGuardPortHealsAndChanges(t *testing.T) {
	r := newRack(t)
	one, two := r.plug(1), r.plug(2)
	rollOut("require", one, two)
	a, b := one.pod("a"), two.pod("b")
	shell(t, nil, "sysctl net.ipv4.ip_forward=0") // a packet would put one side right
	one.sh("wg set mknet-wg peer " + r.keyOf("n2") + " endpoint 192.0.2.2:21771")
	two.sh("wg set mknet-wg peer " + r.keyOf("n1") + " endpoint 192.0.2.1:21771")
	shell(t, nil, "sysctl net.ipv4.ip_forward=1")
	a.reaches(t, b) // gives up before the session ends

	rollOut("require, wireguardPort: 9110", one)
	b.reaches(t, a)
}
