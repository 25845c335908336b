// Package resolvconf writes resolv.conf(5), for a child kernel and for the command of `mknetd run`.
package resolvconf

import (
	"fmt"
	"slices"
	"strings"

	"mknet/spec/endpoint"
)

// Equal reports whether two settings are the same. An empty list equals a missing one.
func Equal(a, b endpoint.DNS) bool {
	return slices.Equal(a.Nameservers, b.Nameservers) && a.Domain == b.Domain &&
		slices.Equal(a.Search, b.Search) && slices.Equal(a.Options, b.Options)
}

// Text returns the lines for d.
func Text(d endpoint.DNS) string {
	var b strings.Builder
	line := func(key string, words ...string) {
		if len(words) > 0 && words[0] != "" {
			fmt.Fprintf(&b, "%s %s\n", key, strings.Join(words, " "))
		}
	}
	// The last of domain and search wins, and search is the more precise one.
	line("domain", d.Domain)
	line("search", d.Search...)
	for _, s := range d.Nameservers {
		line("nameserver", s)
	}
	line("options", d.Options...)
	return b.String()
}
