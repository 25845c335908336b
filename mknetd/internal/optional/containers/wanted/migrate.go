package wanted

import (
	"reflect"
	"slices"

	nodepolicy "mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/allowlist"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// Migrated returns a changed list of release 0.6 with Edits that replace the network's options. That release has
// stored only the result, so a revoked entry would come back with the next edit.
func (l ChangedList) Migrated() (_ ChangedList, differs bool) {
	if !l.IsChanged() || !l.Edits.IsZero() {
		return l, false
	}
	entries, _ := new(Rights).read(new(Member), l.Options) // a faulty option has no entries
	l.Edits = lists.Edits{Part: lists.Part{Mode: ModeOf(l.Options), Entries: entries}, Replaces: true}
	return l, true
}

// linkPolicy has an operator's changes to a container in the form of release 0.6: as two compiled policies. They
// become Edits at the container's next start, because that needs the present lists of its networks.
type linkPolicy struct {
	Network   string
	Own, Base endpoint.Policy
}

func (o Override) IsOld() bool { return o.Edits == nil && len(o.Links) > 0 }

func (o Override) hasOldLink(network string) bool {
	return slices.ContainsFunc(o.Links, func(l linkPolicy) bool { return l.Network == network })
}

// linksBeside returns the old links of the networks that a starting container has not joined yet.
func (o Override) linksBeside(joined map[string]lists.Edits) (rest []linkPolicy) {
	for _, l := range o.Links {
		if _, isJoined := joined[l.Network]; !isJoined && l.Network != "" && o.isUnedited(joined) {
			rest = append(rest, l)
		}
	}
	return rest
}

// isUnedited reports whether some edits differ from the stored ones only because old links were converted.
func (o Override) isUnedited(edits map[string]lists.Edits) bool {
	for network, e := range edits {
		if !o.IsOld() && !o.hasOldLink(network) && !e.Equal(o.Link(network)) {
			return false
		}
	}
	return true
}

// oldLink is like Link.
func (o Override) oldLink(network string) linkPolicy {
	for _, fits := range []func(linkPolicy) bool{
		func(l linkPolicy) bool { return l.Network == network },
		func(l linkPolicy) bool { return l.edits(lists.List{}).Replaces },
		func(l linkPolicy) bool { return l.Own != l.Base },
	} {
		if i := slices.IndexFunc(o.Links, fits); i >= 0 {
			return o.Links[i]
		}
	}
	return linkPolicy{}
}

// edits returns changes that give the same rights with the present lists. If entries cannot say what the operator
// has taken away, the policy stays a document.
func (l linkPolicy) edits(now lists.List) lists.Edits {
	if l.Own == l.Base {
		return lists.Edits{}
	}
	ownPart, errOwn := lists.PartOf(l.Own)
	basePart, errBase := lists.PartOf(l.Base)
	if errOwn != nil || errBase != nil {
		return lists.Edits{Part: ClosedPart, Replaces: true}
	}
	own := ownPart.Policy.Spec()
	base := basePart.Policy.Spec()
	granted := allowlist.Set{Rules: own.Egress}
	listed := allowlist.Set{Rules: base.Egress}
	lost, others := allowlist.Split(listed.Beyond(granted).Rules)
	onlyRulesDiffer := own.EgressDefault == base.EgressDefault && reflect.DeepEqual(own.Ingress, base.Ingress)
	if l.Base != "" && len(others) == 0 && onlyRulesDiffer {
		added := policy.SecurityGroupSpec{}.Allowing(granted.Beyond(listed.Minus(lost)).Rules...)
		return lists.Edits{Part: lists.Part{Policy: (*lists.Document)(&added)}, Revoked: lost}
	}
	present := nodepolicy.Compile(endpoint.Endpoint{}, now)
	hadRules := len(own.Egress) > 0
	own.Egress = allowlist.Subtract(own.Egress, allowlist.Subtract(base.Egress, present.Spec.Egress))
	endsAudit := base.EgressDefault == policy.Audit && !lists.AllowsAll(present.Mode)
	if endsAudit || (hadRules && len(own.Egress) == 0 && own.EgressDefault != policy.Audit) {
		own.EgressDefault = policy.Reject
	}
	return lists.Replacing(basePart, lists.Part{Policy: (*lists.Document)(&own)})
}
