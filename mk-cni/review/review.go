// Package review lets mknetd judge a CNI list with mk-cni's own parser. It cannot ask the
// installed mk-cni, because before an upgrade that is the old one.
package review

import "mknet/mk-cni/internal/config"

// Entry returns the keys of mk-cni's entry that ADD refuses, and those that it ignores with a
// warning. Each line has the key, its value and the reason.
func Entry(entry []byte) (refused, ignored []string) {
	conf, problems, err := config.Parse(entry)
	if err != nil {
		return []string{err.Error()}, nil
	}
	for _, p := range problems {
		refused = append(refused, p.String())
	}
	for _, p := range conf.Warnings {
		ignored = append(ignored, p.String())
	}
	return refused, ignored
}
