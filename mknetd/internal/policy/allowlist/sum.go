package allowlist

import (
	"cmp"

	"mknet/spec/policy"
)

// Add takes the rules, ports and warnings of another list.
func (l *List) Add(more List) error {
	for _, port := range more.HostPorts {
		if err := l.openHost(policy.PortRange{From: port, To: port}); err != nil {
			return err
		}
	}
	l.Rules = append(l.Rules, more.Rules...)
	l.Warnings = append(l.Warnings, more.Warnings...)
	l.OtherSites = cmp.Or(l.OtherSites, more.OtherSites)
	return nil
}

// Sum collects the lists of one command line. Its Warnings include the first OtherSites.
type Sum struct {
	List
	Spec policy.SecurityGroupSpec // has the Rules, joined
}

// Parse adds the entries of some texts.
func (s *Sum) Parse(o Options, texts ...string) error {
	list, err := Parse(o, texts...)
	if err != nil {
		return err
	}
	if s.OtherSites == "" && list.OtherSites != "" {
		list.Warnings = append(list.Warnings, list.OtherSites)
	}
	s.Spec = s.Spec.Allowing(list.Rules...)
	return s.Add(list)
}
