package wanted

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"

	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/allowlist"
	"mknet/spec/api"
)

// The options about lists.
const (
	OptionAllow   = "allow"
	OptionPrivate = "allow-private"
	OptionDeny    = "deny"
	OptionLearn   = "learn"
	optionAudit   = "audit"
	optionList    = "list"
)

// hasList reports whether a network's options confine it. All do but deny, also learn=false.
func hasList(options map[string]string) bool {
	_, denies := options[OptionDeny]
	return len(options) > 1 || (len(options) == 1 && !denies)
}

func isOn(value string) bool {
	on, _ := strconv.ParseBool(value) // checkModes refuses a faulty value
	return on
}

func ModeOf(options map[string]string) string {
	switch {
	case isOn(options[OptionLearn]):
		return api.ListLearn
	case isOn(options[optionAudit]):
		return api.ListAudit
	case hasList(options):
		return api.ListEnforce
	}
	return ""
}

func (m *Member) enforces() bool {
	return m.HasList() && !lists.AllowsAll(ModeOf(m.Net.Options)) && !m.Net.Internal
}

// containerMode prefers an enforced list, so that a shared network which learns opens no confined container.
func containerMode(all []*Member) (mode string) {
	for _, m := range all {
		ofNetwork := ModeOf(m.Net.Options)
		if m.enforces() || m.Enforced {
			return api.ListEnforce
		}
		if lists.AllowsAll(ofNetwork) && mode != api.ListLearn {
			mode = ofNetwork
		}
	}
	return mode
}

// checkModes checks the options of a member that are no allow lists.
func (m *Member) checkModes() error {
	options := m.Net.Options
	for _, key := range []string{OptionLearn, optionAudit} {
		if _, given := m.Options[key]; given {
			return fmt.Errorf("option %s: works only for a whole network, so give it to `network create`", key)
		}
		value, given := options[key]
		if _, err := strconv.ParseBool(value); given && err != nil {
			return fmt.Errorf("option %s=%.40q: want true or false", key, value)
		}
	}
	switch {
	case isOn(options[OptionLearn]) && isOn(options[optionAudit]):
		return errors.New("option audit does not go with learn, which allows all too")
	case m.Net.Internal && lists.AllowsAll(ModeOf(options)):
		return fmt.Errorf("option %s: %w", ModeOf(options), errInternal)
	}
	return nil
}

var errInternal = errors.New("an internal network allows nothing, so leave out one of the two")

// readOptions leaves out a faulty list, and returns its fault as unread. A faulty denial is an error.
func (m *Member) readOptions(o allowlist.Options, options map[string]string) (in lists.Input, unread, _ error) {
	o.Host = true
	for _, key := range slices.Sorted(maps.Keys(options)) {
		switch key {
		case OptionAllow, OptionPrivate, OptionDeny:
		case OptionLearn, optionAudit:
			continue
		default:
			return in, nil, fmt.Errorf("option %.80q: want allow or allow-private, or deny, list, learn or audit", key)
		}
		o.Private = key == OptionPrivate
		o.Deny = key == OptionDeny
		err := in.Add(o, options[key])
		if err == nil && m.Net.Internal && in.Entries.Allows() {
			return in, nil, fmt.Errorf("option %s: %w", key, errInternal)
		}
		if err != nil && o.Deny {
			return in, nil, fmt.Errorf("option %s: %w", key, err)
		}
		if err != nil {
			unread = fmt.Errorf("option %s: %w", key, err)
		}
	}
	return in, unread, nil
}

// checkListPath demands a list's suffix, so that the option cannot lead root to any other file.
func checkListPath(path string) error {
	if !filepath.IsAbs(path) || filepath.Ext(path) != ".allowlist" {
		return errors.New("want an absolute path that ends with .allowlist, such as /srv/shop/web.allowlist")
	}
	return nil
}
