package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/cache"
)

const (
	networkPolicies = "networkpolicies"
	// If more policies are missing, mknetd reads their whole namespace: its client makes 5 calls a second.
	fetchSingly = 32
)

// followTenants enforces the NetworkPolicies until ctx ends, and closes the channel after the first
// list. Tenants write them, so each stage has a limit:
//
//  1. The intake counts a policy, and drops it if the namespace's ledger has no room.
//  2. setTenant admits its selectors, which cost time for each pod of the cluster.
//  3. place limits the groups of each pod.
//  4. relist joins the policies for a pod of this node, and limits the different results.
//
// Namespaces take turns at 2 to 4. A new pod gets policyMu between two turns.
func (n *Node) followTenants(ctx context.Context) <-chan struct{} {
	source := cache.NewListWatchFromClient(n.clients.networking, networkPolicies, metav1.NamespaceAll, fields.Everything())
	source.ListWithContextFunc = func(ctx context.Context, options metav1.ListOptions) (_ runtime.Object, err error) {
		var list internalversion.List
		list.ListMeta, err = n.listPolicies(ctx, metav1.NamespaceAll, options, func(np *networkingv1.NetworkPolicy) {
			list.Items = append(list.Items, n.intake.note(np))
		})
		return &list, err
	}
	n.reflect(ctx, networkPolicies, source, &networkingv1.NetworkPolicy{}, n.intake)
	n.work.Go(func() { n.fetchMissing(ctx) })
	enforced := make(chan struct{})
	n.work.Go(func() {
		if !wait(ctx, n.intake.listed) {
			return
		}
		n.takeTurns()
		close(enforced)
		for wait(ctx, n.intake.toEnforce) {
			n.takeTurns()
		}
	})
	return enforced
}

// takeTurns gives one turn to each namespace that has work.
func (n *Node) takeTurns() {
	n.policyMu.Lock()
	namespaces := sorted(append(n.policies.behind(), n.intake.changedNamespaces()...))
	n.policyMu.Unlock()
	for _, namespace := range namespaces {
		regrouped := false
		n.changePolicies(func() { regrouped = n.policies.turn(namespace, n.intake) })
		if regrouped {
			n.policies.report(n.policies.to.CatchUp())
		}
	}
}

func (p *Policies) turn(namespace string, in *intake) (regrouped bool) {
	p.together(func() {
		if p.changing(namespace) {
			wake(in.toEnforce) // newer changes wait, and then count as one
		} else {
			p.setTenant(namespace, in.take(namespace))
		}
		regrouped = p.catchUp(namespace)
	})
	return regrouped
}

// fetchMissing reads policies again that have got room.
func (n *Node) fetchMissing(ctx context.Context) {
	for wait(ctx, n.intake.toFetch) {
		for namespace, names := range n.intake.missing() {
			var only metav1.ListOptions
			if len(names) <= fetchSingly { // mknetd has the right to list, but not to get
				only.FieldSelector = fields.OneTermEqualSelector(metav1.ObjectNameField, names[0]).String()
			}
			asking, cancel := context.WithTimeout(ctx, time.Minute)
			if _, err := n.listPolicies(asking, namespace, only, n.intake.reload); err != nil && ctx.Err() == nil {
				n.log.Warn("cannot read a policy, trying again", "namespace", namespace, "name", names[0], "err", err)
				time.AfterFunc(askWait, func() { wake(n.intake.toFetch) })
			}
			cancel()
		}
	}
}

// listPolicies decodes one policy at a time. client-go would decode the whole list at once if the
// API server cannot send it as a watch.
func (n *Node) listPolicies(ctx context.Context, namespace string, options metav1.ListOptions, each func(*networkingv1.NetworkPolicy)) (list metav1.ListMeta, err error) {
	body, err := n.clients.networking.Get().Namespace(namespace).Resource(networkPolicies).VersionedParams(&options, metav1.ParameterCodec).
		SetHeader("Accept", runtime.ContentTypeJSON).Stream(ctx)
	if err != nil {
		return list, err
	}
	defer body.Close()
	d := json.NewDecoder(body)
	item := func() error {
		var np networkingv1.NetworkPolicy
		err := d.Decode(&np)
		if err == nil {
			each(&np)
		}
		return err
	}
	err = eachElement(d, '{', func() error {
		switch key, err := d.Token(); {
		case err != nil:
			return err
		case key == "items":
			return eachElement(d, '[', item)
		case key == "metadata":
			return d.Decode(&list)
		}
		return d.Decode(new(json.RawMessage))
	})
	return list, err
}

// eachElement calls read for each element of a JSON object or array. null has none.
func eachElement(d *json.Decoder, opening json.Delim, read func() error) error {
	first, err := d.Token()
	if err != nil || first == nil {
		return err
	}
	if first != opening {
		return fmt.Errorf("got %v in JSON, want %v", first, opening)
	}
	for d.More() {
		if err := read(); err != nil {
			return err
		}
	}
	_, err = d.Token() // fails if the text is cut off
	return err
}
