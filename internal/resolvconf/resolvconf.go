// Package resolvconf writes resolv.conf(5), for a child kernel and for the command of `mknetd run`.
package resolvconf

import (
	"fmt"
	"strings"

	"mknet/spec/endpoint"
)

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
