package controller

import (
	"context"
	"time"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"mknet/internal/wakeup"
	"mknet/mknetd/internal/optional/cluster/compiler"
)

// If more policies are missing, mknetd reads their whole namespace: its client makes 5 calls a second.
const fetchSingly = 32

// followNetworkPolicies never has a whole list in memory, because tenants choose its size.
func (c *Controller) followNetworkPolicies(ctx context.Context) <-chan struct{} {
	const resource = "networkpolicies"
	client := c.cfg.Client
	store := intakeStore{intake: c.intake, listed: wakeup.NewSignal()}
	source := cache.NewListWatchFromClient(client.Networking, resource, metav1.NamespaceAll, fields.Everything())
	source.ListWithContextFunc = func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
		var items []runtime.Object
		meta, err := client.ListPolicies(ctx, metav1.NamespaceAll, options, func(np *networkingv1.NetworkPolicy) {
			items = append(items, store.consume(np))
		})
		return &internalversion.List{ListMeta: meta, Items: items}, err
	}
	client.Reflect(ctx, resource, source, &networkingv1.NetworkPolicy{}, store)
	c.work.Go(func() {
		for wakeup.Wait(ctx, c.intake.Incomplete) {
			for namespace, names := range c.intake.Missing() {
				c.fetchMissing(ctx, namespace, names)
			}
		}
	})
	return c.repeat(ctx, c.takeTurns, c.intake.Changed, store.listed)
}

// takeTurns gives one turn to each namespace that has work. A new pod gets the lock between two turns.
func (c *Controller) takeTurns() {
	c.mu.Lock()
	namespaces := c.compiler.Waiting()
	c.mu.Unlock()
	for _, namespace := range namespaces {
		regrouped := false
		c.change(func() { regrouped = c.compiler.Turn(namespace) })
		if !regrouped {
			continue
		}
		if err := c.cfg.Enforcer.CatchUp(); err != nil {
			c.log.Error("a policy change is not active yet", "err", err)
		}
	}
}

// fetchMissing reads at least the first of the policies again. The intake then asks for the rest.
func (c *Controller) fetchMissing(ctx context.Context, namespace string, names []string) {
	var only metav1.ListOptions
	if len(names) <= fetchSingly { // mknetd has the right to list, but not to get
		only.FieldSelector = fields.OneTermEqualSelector(metav1.ObjectNameField, names[0]).String()
	}
	asking, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	_, err := c.cfg.Client.ListPolicies(asking, namespace, only, c.intake.Reload)
	if err != nil && ctx.Err() == nil {
		c.log.Warn("cannot read a policy, trying again", "namespace", namespace, "name", names[0], "err", err)
		time.AfterFunc(retryPause, c.intake.Incomplete.Send)
	}
}

// intakeStore makes a cache.TransformingStore of the intake.
type intakeStore struct {
	intake *compiler.Intake
	listed wakeup.Signal
}

// consume gives a policy to the intake, and returns only its identity.
func (s intakeStore) consume(np *networkingv1.NetworkPolicy) runtime.Object {
	s.intake.Set(np)
	identity := metav1.ObjectMeta{Namespace: np.Namespace, Name: np.Name, UID: np.UID}
	return &metav1.PartialObjectMetadata{ObjectMeta: identity}
}

func (s intakeStore) Add(object any) error {
	s.intake.Set(object.(*networkingv1.NetworkPolicy))
	return nil
}

func (s intakeStore) Update(object any) error { return s.Add(object) }

func (s intakeStore) Delete(object any) error {
	o := object.(metav1.Object)
	s.intake.Remove(o.GetNamespace(), o.GetUID())
	return nil
}

// Replace gets the results of consume, so it only removes the other policies.
func (s intakeStore) Replace(list []any, _ string) error {
	present := make(map[types.UID]bool, len(list))
	for _, object := range list {
		present[object.(metav1.Object).GetUID()] = true
	}
	s.intake.RemoveOthers(present)
	s.listed.Send()
	return nil
}

func (s intakeStore) Resync() error { return nil }

func (s intakeStore) Transformer() cache.TransformFunc {
	return func(object any) (any, error) {
		if np, whole := object.(*networkingv1.NetworkPolicy); whole {
			return s.consume(np), nil
		}
		return object, nil
	}
}
