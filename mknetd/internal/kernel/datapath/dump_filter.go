package datapath

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"mknet/spec/endpoint"
)

// Titles returns the titles of the row's fields.
func (r Row) Titles() (titles []string) {
	for _, f := range r {
		if !slices.Contains(titles, f.Title) {
			titles = append(titles, f.Title)
		}
	}
	return titles
}

// ParseFilter reads FIELD=VALUE. fields come from MapFields, so that a typo is an error
// and does not look like an empty map. The name of an array means any of its elements.
func ParseFilter(fields Row, text string) (func(Row) bool, error) {
	name, value, _ := strings.Cut(text, "=")
	name = strings.ToLower(name)
	named := func(f Field) bool {
		return name == f.Name || name == f.Title || name == strings.TrimRight(f.Name, "0123456789")
	}
	at := slices.IndexFunc(fields, named)
	if at < 0 || value == "" {
		return nil, fmt.Errorf("filter %q: must be FIELD=VALUE, with one of the fields %s", text, strings.Join(fields.Titles(), ", "))
	}
	equal, err := fields[at].comparer(value)
	if err != nil {
		return nil, fmt.Errorf("filter %q: %w", text, err)
	}
	return func(r Row) bool {
		return slices.ContainsFunc(r, func(f Field) bool { return named(f) && equal(f.Value) })
	}, nil
}

// comparer returns a function that compares values of this field with a user's text.
func (f Field) comparer(text string) (func(any) bool, error) {
	switch sample := f.Value.(type) {
	case netip.Addr:
		prefix, err := netip.ParsePrefix(text)
		if a, bad := netip.ParseAddr(text); bad == nil {
			prefix, err = a.Prefix(a.BitLen())
		}
		if err != nil || sample.Is4() && !prefix.Addr().Is4() {
			return nil, fmt.Errorf("the value must be an %s address or prefix", endpoint.FamilyOf(sample))
		}
		return func(v any) bool { a, _ := v.(netip.Addr); return prefix.Contains(a) }, nil
	case string:
		return func(v any) bool {
			s, _ := v.(string)
			if f.Name == "id" { // the user may give more or fewer digits than the map has
				n := min(len(s), len(text))
				return strings.EqualFold(s[:n], text[:n])
			}
			return strings.EqualFold(s, text)
		}, nil
	}
	if f.Name != "flags" {
		want, err := f.names.parse(text)
		return func(v any) bool { return v == want }, err
	}
	var want uint64
	for word := range strings.SplitSeq(text, ",") {
		bits, err := f.names.parse(word)
		if err != nil {
			return nil, err
		}
		want |= bits
	}
	return func(v any) bool { n, _ := v.(uint64); return n == want || want != 0 && n&want == want }, nil
}

func (names numberNames) parse(text string) (uint64, error) {
	for n, name := range names {
		if strings.EqualFold(name, text) {
			return n, nil
		}
	}
	n, err := strconv.ParseUint(text, 10, 64)
	switch {
	case err == nil:
		return n, nil
	case names == nil:
		return 0, errors.New("the value must be a number")
	}
	return 0, fmt.Errorf("the value must be a number or one of %s", strings.Join(slices.Sorted(maps.Values(names)), ", "))
}
