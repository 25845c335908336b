package containers

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"mknet/mknetd/internal/policy/allowlist"
	"mknet/spec/api"
	"mknet/spec/policy"
)

// listEdit works out the new options of a network. It changes nothing.
type listEdit struct {
	api.NetworkListRequest
	learned []string // entries to add when learning ends

	entries  allowlist.List // of the request
	warnings []string
}

// list returns the entries that hold now. A faulty list has none.
func (n namedNetwork) list() allowlist.List {
	sum, _ := sumOfLists([]*member{n.member()})
	return sum
}

func (e *listEdit) apply(n namedNetwork) (namedNetwork, error) {
	if err := e.readEntries(n); err != nil {
		return n, api.Errorf(api.InvalidArgument, "%v", err)
	}
	next := n
	next.Options = n.Original
	if e.Action != api.ListRemove {
		list, mode, err := e.edit(n.list(), modeOf(n.Options))
		if err == nil {
			next.Options = n.optionsFor(list, mode)
			_, err = checkedRights(next.member())
		}
		if err != nil {
			return n, api.Errorf(api.FailedPrecondition, "%v", err)
		}
	}
	before, after := modeOf(n.Options), modeOf(next.Options)
	if allowsAll(after) && after != before {
		next.Since = time.Now()
	}
	if before == "" && after != "" {
		e.warnings = append(e.warnings, "the network had no list: now its containers are confined, "+
			"so they cannot reach the host, and only their published ports are open from outside")
	}
	if before != "" && after == "" {
		e.warnings = append(e.warnings, "the network was made without a list, so it is open again")
	}
	return next, nil
}

func (e *listEdit) readEntries(n namedNetwork) (err error) {
	revokes := e.Action == api.ListRevoke
	o := allowlist.Options{Host: true, Running: e.Action == api.ListAllow, Idle: revokes}
	e.entries, err = allowlist.Parse(o, strings.Join(slices.Concat(e.Entries, e.learned), ",\n"))
	if err != nil || revokes {
		return err
	}
	if len(e.learned) > 0 && e.entries.OtherSites != "" {
		e.warnings = append(e.warnings, e.entries.OtherSites)
	}
	if err := n.member().checkNotDenied(e.entries.Rules); err != nil {
		return err
	}
	return RefuseHost(e.entries.Rules, n.gateways...)
}

func (e *listEdit) edit(list allowlist.List, mode string) (_ allowlist.List, newMode string, err error) {
	switch e.Action {
	case api.ListSet:
		return e.entries, api.ListEnforce, nil
	case api.ListRevoke:
		if mode != api.ListEnforce {
			return list, mode, fmt.Errorf("the network enforces no list, so there is nothing to revoke: "+
				"first run mknetd policy enforce --network %s", e.Network)
		}
		list, err = e.revoke(list)
		return list, mode, err
	case api.ListLearn, api.ListAudit, api.ListEnforce:
		mode = e.Action
	}
	list.Rules = allowlist.Add(policy.SecurityGroupSpec{}.Allowing(list.Rules...), e.entries.Rules).Egress
	err = list.Add(allowlist.List{HostPorts: e.entries.HostPorts})
	return list, mode, err
}

func (e *listEdit) revoke(list allowlist.List) (allowlist.List, error) {
	for _, port := range e.entries.HostPorts {
		i := slices.Index(list.HostPorts, port)
		if i < 0 {
			return list, fmt.Errorf("localhost:%d is not in the list (see mknetd policy show)", port)
		}
		list.HostPorts = slices.Delete(list.HostPorts, i, i+1)
	}
	spec := policy.SecurityGroupSpec{EgressDefault: policy.Reject}.Allowing(list.Rules...)
	rest, warnings, err := allowlist.Revoke(spec, e.entries.Rules)
	e.warnings = append(e.warnings, warnings...)
	list.Rules = rest.Egress
	return list, err
}

// optionsFor returns the original options if they have the same meaning, so that the network counts as unchanged.
func (n namedNetwork) optionsFor(list allowlist.List, mode string) map[string]string {
	spell := func(list allowlist.List, mode string) map[string]string {
		options := map[string]string{optionAllow: strings.Join(list.Entries(), ", ")}
		if denied, ok := n.Original[optionDeny]; ok {
			options[optionDeny] = denied
		}
		if allowsAll(mode) {
			options[mode] = "true"
		}
		return options
	}
	options := spell(list, mode)
	n.Options = n.Original
	if hasList(n.Original) && maps.Equal(options, spell(n.list(), modeOf(n.Original))) {
		return n.Original
	}
	return options
}
