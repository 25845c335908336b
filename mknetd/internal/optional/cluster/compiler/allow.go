package compiler

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"mknet/internal/text/lazyre"
	"mknet/internal/wakeup"
	"mknet/mknetd/internal/policy/kubepod"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/allowlist"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

const (
	// These limit the time for which one pod's annotations hold up other pods.
	maxAllowBytes   = 64 << 10
	maxAllowEntries = 4096

	// allowSlot is the place of the allow list in tenantRules.lists. So it shares the turns, the
	// room and the files of its namespace's NetworkPolicies.
	allowSlot = len(policy.Directions)
)

var (
	allowKey = kubepod.ListKey.Name
	denyKey  = "mknet.internal/deny"
	// likeAllowKey also matches typos, which must not leave a pod open.
	likeAllowKey = lazyre.New(`(?i)^(mknet\.internal/|mk-?net.*(al+ow|deny)|m[-knet]{3,5}\.internal/(allow|deny))`)
	emptyList    = newRuleList(kubepod.EmptyList())
)

type allowEnforcer interface {
	// ListFault says why the allow list of a pod is not in force, if it is not.
	ListFault(key string) string
}

type allowState struct {
	hostPods map[types.UID]Fault // see noteHostPod
	changed  wakeup.Signal
	services serviceIndex
}

func newAllowState(domain string) allowState {
	return allowState{hostPods: map[types.UID]Fault{}, changed: wakeup.NewSignal(), services: newServiceIndex(domain)}
}

// AllowListsChanged is sent if a pod gets another list. Any goroutine may use it.
func (c *Compiler) AllowListsChanged() wakeup.Signal { return c.allow.changed }

// HasAllowLists returns true if a pod on this node has a list.
func (c *Compiler) HasAllowLists() bool {
	for m := range c.local {
		if m.allow != nil {
			return true
		}
	}
	return false
}

// allowList has the annotations that limit a pod's egress. Equal pods of a namespace share it.
type allowList struct {
	texts    map[string]string // by key
	mode     listMode
	services map[string]bool // those that the rules depend on, also missing ones
	parsedList
}

type parsedList struct {
	rules      *ruleList         // nil: not read yet
	fault      string            // or the first warning
	otherSites string            // see allowlist.List
	spellings  map[string]string // see allowlist.List
	networks   []netip.Prefix    // see allowlist.List.NetworksBesideServices
}

// allowListOf returns nil for a pod without a list.
func (c *Compiler) allowListOf(pod *corev1.Pod) *allowList {
	texts := map[string]string{}
	for key, text := range pod.Annotations {
		if likeAllowKey.MatchString(key) {
			texts[key] = text
		}
	}
	for key := range pod.Labels {
		if isListLabel(key) {
			texts["the label "+key] = ""
		}
	}
	if len(texts) == 0 {
		return nil
	}
	for _, m := range c.localPods(pod.Namespace) {
		if m.allow != nil && maps.Equal(m.allow.texts, texts) {
			return m.allow
		}
	}
	return &allowList{texts: texts}
}

// read sets the other fields from texts. A faulty list allows nothing.
func (a *allowList) read(cluster *allowlist.Cluster) {
	mode, err := readListMode(a.texts)
	mode.denies = slices.ContainsFunc(listKeys(a.texts), func(key string) bool {
		return hasKind(key, denyKey) || allowlist.MayDeny(a.texts[key])
	})
	a.mode = mode
	if err == nil {
		err = checkAllowKeys(a.texts)
	}
	if err == nil {
		err = a.parseOrSimplify(cluster)
	}
	if err != nil {
		a.parsedList = parsedList{rules: mode.emptyList(), fault: mode.closed(err.Error())}
	}
}

func checkAllowKeys(texts map[string]string) error {
	size := 0
	for _, key := range listKeys(texts) {
		if !hasKind(key, allowKey) && !hasKind(key, denyKey) {
			return fmt.Errorf("mknet does not know %s: write the annotation %s or %[2]s.SUFFIX", key, allowKey)
		}
		size += len(key) + len(texts[key])
	}
	if size > maxAllowBytes {
		return fmt.Errorf("the allow list has %d bytes, at most %d bytes fit", size, maxAllowBytes)
	}
	return nil
}

func hasKind(key, kind string) bool { return key == kind || strings.HasPrefix(key, kind+".") }

func listKeys(texts map[string]string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(texts)), func(key string) bool { return key == auditKey })
}

// parseOrSimplify keeps a list in force that fits only as it is written. Another tenant may have added ports to
// its Services. The denial of a Service needs its addresses.
func (a *allowList) parseOrSimplify(cluster *allowlist.Cluster) error {
	withServices := a.parse(cluster)
	if withServices == nil || len(a.services) == 0 || a.mode.denies {
		return withServices
	}
	err := a.parse(nil)
	a.fault = a.mode.doubted("only with whole domain names. With its Services, " + withServices.Error())
	return err
}

func (a *allowList) parse(cluster *allowlist.Cluster) error {
	// The API server has stored the list, and its pod may run already.
	options := allowlist.Options{Stored: true, MaxEntries: maxAllowEntries, Cluster: cluster}
	parsed := parsedList{spellings: map[string]string{}}
	sum := lists.Part{Mode: a.mode.name()}
	clusterIPs := map[string][]netip.Addr{}
	entries := 0
	for _, key := range listKeys(a.texts) {
		options.Deny = hasKind(key, denyKey)
		list, err := allowlist.Parse(options, a.texts[key])
		if err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
		if parsed.fault == "" && len(list.Warnings) > 0 {
			parsed.fault = a.mode.doubted(strings.Join(list.Warnings, "; "))
		}
		parsed.otherSites = cmp.Or(parsed.otherSites, list.OtherSites)
		parsed.networks = append(parsed.networks, list.NetworksBesideServices()...)
		maps.Copy(parsed.spellings, list.Spellings)
		maps.Copy(clusterIPs, list.ClusterIPs)
		sum.Entries = sum.Entries.Plus(list.Set)
		entries += list.Size
		if entries > maxAllowEntries {
			return fmt.Errorf("the allow list has at least %d entries, at most %d entries fit",
				entries, maxAllowEntries)
		}
		if len(sum.Entries.Rules)+len(sum.Entries.Denials) > allowlist.MaxClusterRules {
			return allowlist.ErrTooManyServices
		}
	}
	sum.Entries = sum.Entries.Plus(allowlist.Set{Denials: sum.Entries.Denials.At(clusterIPs)})
	doubts := lists.StayClosed(sum.Entries, sum.Entries.Denials)
	if !sum.Entries.Allows() && len(sum.Entries.Denials) > 0 && !a.mode.audits {
		doubts = []string{"it allows nothing: " + denyKey + " only makes exceptions"}
	}
	if parsed.fault == "" && len(doubts) > 0 {
		parsed.fault = a.mode.doubted(doubts[0])
	}
	// The node's /etc/hosts is not the tenant's.
	rights := lists.Compile(lists.List{Part: sum}, lists.HostEnv{})
	rules := kubepod.ListRules(rights.Spec, rights.Denials.Rules())
	if over := rules.Over(); over != nil {
		return fmt.Errorf("the allow list %s", over[0])
	}
	parsed.rules = a.mode.newList(rules)
	a.parsedList = parsed
	return nil
}

// compileAllowList is the step of compilePod for a pod with an allow list.
func (c *Compiler) compileAllowList(m *member) {
	a := m.allow
	if a.rules == nil {
		a.read(c.clusterFor(a, m.namespace.name))
	}
	message := a.fault
	over := c.claimRoom(m, allowSlot, a.rules)
	if over != nil {
		m.tenant.lists[allowSlot] = a.mode.emptyList()
		message = a.mode.closed("the allow list " + over[0])
	}
	if message != "" {
		m.tenant.faults = append(m.tenant.faults, Fault{*m.object, message})
	}
}

// noteHostPod remembers a list that mknet can neither enforce nor replace by closing the pod.
func (c *Compiler) noteHostPod(pod *corev1.Pod) {
	if pod.Spec.HostNetwork && pod.Spec.NodeName == c.node && c.allowListOf(pod) != nil {
		const message = "egress is OPEN: an allow list cannot limit a pod with hostNetwork"
		c.allow.hostPods[pod.UID] = Fault{reference("v1", "Pod", pod), message}
	}
}

// allowFaults returns the faults that compilePod cannot see.
func (c *Compiler) allowFaults() []Fault {
	faults := slices.Collect(maps.Values(c.allow.hostPods))
	for m := range c.local {
		if m.allow == nil {
			continue
		}
		if message := c.to.ListFault(m.podKey); message != "" {
			faults = append(faults, Fault{*m.object, message})
		}
	}
	return faults
}

// CloseLostLists closes a pod if its list is missing.
func (s SavedPods) CloseLostLists(listed []endpoint.Endpoint) {
	isList := func(r policy.Rules) bool { return r.Tier == policy.TierGroups }
	for _, ep := range listed {
		for _, key := range []string{ep.Pod.UID, kubepod.StaticKey(ep.Pod.Namespace, ep.Pod.Name, ep.Pod.UID)} {
			if rules, known := s.Rules[key]; known && !slices.ContainsFunc(rules, isList) {
				s.Rules[key] = append(rules, emptyList.rules)
			}
		}
	}
}
