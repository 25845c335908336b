package allowlist

import (
	"net/netip"
	"slices"
	"strings"
	"sync"

	"mknet/spec/policy"
)

// Hosts is one version of a hosts file. It is parsed when a rule with a name first needs it, because a file
// that blocks adverts can have 150,000 lines. nil is an empty file.
type Hosts struct{ index func() hostsIndex }

type hostsIndex struct {
	addresses map[string]netip.Addr
	reachable map[string][]string // by wildcard: the sorted names with a usable address
	blocked   map[string]string   // by wildcard: the first name that the file blocks
}

// NewHosts returns the hosts file with this text.
func NewHosts(text string) *Hosts {
	return &Hosts{sync.OnceValue(func() hostsIndex { return indexOf(readHosts(text)) })}
}

// Address returns the first address of a name, if the file has one.
func (h *Hosts) Address(name string) netip.Addr { return h.index().addresses[name] }

func indexOf(addresses map[string]netip.Addr) hostsIndex {
	index := hostsIndex{addresses, map[string][]string{}, map[string]string{}}
	for name, a := range addresses {
		for _, wildcard := range policy.Patterns(name)[1:] {
			if a.IsGlobalUnicast() {
				index.reachable[wildcard] = append(index.reachable[wildcard], name)
			} else if first := index.blocked[wildcard]; a.IsUnspecified() && (first == "" || name < first) {
				index.blocked[wildcard] = name
			}
		}
	}
	for _, names := range index.reachable {
		slices.Sort(names)
	}
	return index
}

// readHosts returns the first address of each name. IPv4 comes first, because every endpoint has it.
func readHosts(file string) map[string]netip.Addr {
	hosts := map[string]netip.Addr{}
	for line := range strings.Lines(file) {
		line, _, _ = strings.Cut(line, "#")
		words := strings.Fields(line)
		if len(words) < 2 {
			continue
		}
		a, err := netip.ParseAddr(words[0])
		a = a.Unmap()
		if err != nil || a.Zone() != "" {
			continue
		}
		for _, word := range words[1:] {
			name, err := policy.ParseDomain(word)
			earlier, known := hosts[name]
			if err == nil && name[0] != '*' && (!known || (earlier.Is6() && a.Is4())) {
				hosts[name] = a
			}
		}
	}
	return hosts
}
