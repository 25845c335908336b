package cluster

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"mknet/tests/lab/kube"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

const flowPort = 7000

// crowdedNode has five addresses. Only its pods with the label "admitted" may reach db, on another node.
type crowdedNode struct {
	*blade
	db, open rackPod
	inbox    *net.UDPConn // of db
}

type guestPod struct {
	rackPod
	object *corev1.Pod
}

func (c *crowdedNode) update(pod *guestPod, change func(*corev1.Pod)) {
	pod.object = pod.object.DeepCopy()
	change(pod.object)
	c.tell("MODIFIED", "pods", pod.object)
}

func (c *crowdedNode) report(pod *guestPod) {
	c.update(pod, func(o *corev1.Pod) {
		o.Status.PodIPs = []corev1.PodIP{{IP: pod.Address.String()}, {IP: pod.IPv6.Address.String()}}
	})
}

// admit gives a pod the label, and waits until it reaches db.
func (c *crowdedNode) admit(pod *guestPod) {
	c.update(pod, func(o *corev1.Pod) { o.Labels = map[string]string{"admitted": "yes"} })
	c.report(pod)
	pod.reaches(c.t, c.db)
}

func (c *crowdedNode) schedule(name string) *guestPod {
	return &guestPod{rackPod: c.pod(name), object: &corev1.Pod{
		TypeMeta: kube.Kinds["pods"], Spec: corev1.PodSpec{NodeName: c.Name},
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, UID: types.UID(name), ResourceVersion: "4"},
	}}
}

func (c *crowdedNode) loseSandbox(pod *guestPod) {
	_, err := c.cni.CNI(c.t, node.Call{Verb: "DEL", ContainerID: pod.ContainerID, IfName: pod.IfName})
	netlab.Must(c.t, err)
}

// sendToDB uses the same ports each time, so a pod meets the flow of its address's last holder.
func (c *crowdedNode) sendToDB(pod rackPod) error {
	socket := netlab.ListenUDP(c.t, pod.ns, flowPort)
	defer socket.Close()
	_, err := socket.WriteToUDPAddrPort([]byte("x"), netip.AddrPortFrom(c.db.Address, flowPort))
	netlab.Must(c.t, err)
	_, err = netlab.Arrived(c.t, c.inbox)
	return err
}

func (c *crowdedNode) wantShutOut(pod rackPod) {
	c.t.Helper()
	if c.sendToDB(pod) == nil {
		c.t.Errorf("%s continues the flow of an earlier pod", pod.Pod.Name)
	}
	for _, a := range c.db.Addresses() {
		netlab.MustNotPing(c.t, pod.ns, a.String())
	}
	pod.reaches(c.t, c.open)
}

func TestAddressLendsNoRights(t *testing.T) {
	suite.Slow(t)
	r := newRack(t)
	c, other := &crowdedNode{blade: r.plug(1)}, r.plug(2)
	c.Range = netip.PrefixFrom(c.Range.Addr(), 29)
	small := r.object(c.Name)
	small.Spec = corev1.NodeSpec{PodCIDRs: []string{c.Range.String(), c.IPv6.Range.String()}}
	r.tell("MODIFIED", "nodes", small)
	rollOut("never", c.blade, other)

	np := kube.NetworkPolicy("shop", "db",
		"{podSelector: {matchLabels: {app: db}}, ingress: [{from: [{podSelector: {matchLabels: {admitted: 'yes'}}}]}]}")
	r.tell("ADDED", "networkpolicies", np)
	db := (&crowdedNode{blade: other}).schedule("db")
	c.update(db, func(o *corev1.Pod) { o.Labels = map[string]string{"app": "db"} })
	c.db = db.rackPod
	c.inbox = netlab.ListenUDP(t, db.ns, flowPort)
	c.open = other.pod("open")
	eventually(t, "db is closed", func() bool { return netlab.ProbePing(c.open.ns, db.Address.String()) != nil })

	var pods [5]*guestPod
	for i := range pods {
		pods[i] = c.schedule(fmt.Sprint("first", i))
		c.admit(pods[i])
	}
	fates := []struct {
		name string
		do   func(*guestPod)
	}{
		{"keeps its status while mknetd restarts", func(*guestPod) { rollOut("never", c.blade) }},
		{"waits for a finalizer", func(p *guestPod) {
			c.update(p, func(o *corev1.Pod) { o.DeletionTimestamp = new(metav1.Now()) })
		}},
		{"is reported late", func(p *guestPod) { c.update(p, func(o *corev1.Pod) { o.Status.PodIPs = nil }) }},
	}
	for step, f := range rand.Perm(len(fates)) {
		i := rand.IntN(len(pods))
		old := pods[i]
		t.Log(old.object.Name, "loses", old.Address, "and", fates[f].name)
		netlab.Must(t, c.sendToDB(old.rackPod))
		c.loseSandbox(old)
		fates[f].do(old)
		heir := c.schedule(fmt.Sprint("heir", step))
		if heir.Address != old.Address {
			t.Fatalf("the next pod has %s", heir.Address)
		}
		c.wantShutOut(heir.rackPod)
		c.report(old)
		c.report(heir)
		c.wantShutOut(heir.rackPod)
		c.admit(heir)
		pods[i] = heir
	}

	// As after a reboot: all sandboxes are gone, and come back in another order.
	for _, pod := range pods {
		c.loseSandbox(pod)
	}
	for _, i := range rand.Perm(len(pods)) {
		if again := c.pod(pods[i].object.Name); again.Address != pods[i].Address {
			t.Errorf("%s has %s, want %s again", again.Pod.Name, again.Address, pods[i].Address)
		}
	}
}
