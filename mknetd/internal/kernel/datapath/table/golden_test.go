package table

import (
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/mknetd/internal/kernel/nft/nfttext"
	"mknet/spec/endpoint"
	"mknet/tests/lab/golden"
)

var allFeatures = Features{
	Guard: true, Names: true, TLS: true, Proxy: true, Reach: links.Reach{MayLackIPv4: true, LinkLocal: 2},
	Metadata:   []netip.Addr{netip.MustParseAddr("169.254.169.254"), netip.MustParseAddr("fd00:ec2::254")},
	RoutedFrom: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24"), netip.MustParsePrefix("2001:db8:e::/48")},
	Scans: []links.Network{
		{Prefix: netip.MustParsePrefix("198.18.0.0/15"), Link: 2, Routers: []netip.Addr{netip.MustParseAddr("198.18.0.1")}},
		{Prefix: netip.MustParsePrefix("2001:db8::/64"), Link: 2, Routers: []netip.Addr{netip.MustParseAddr("fe80::1")}},
	},
}

var switchOff = map[string]func(*Features){
	"guard":         func(f *Features) { f.Guard = false },
	"names":         func(f *Features) { f.Names = false },
	"timeouts":      func(f *Features) { f.NoTimeouts = true },
	"tls":           func(f *Features) { f.TLS = false },
	"proxy":         func(f *Features) { f.Proxy = false },
	"may-lack-ipv4": func(f *Features) { f.MayLackIPv4 = false },
	"scans":         func(f *Features) { f.Scans = nil },
}

type descriptor int

func (d descriptor) FD() int { return int(d) }

// sample returns the table with all other features, and the names of its programs.
func sample(f endpoint.Family, without ...string) (nft.Table, map[uint32]string) {
	features, programs, names := allFeatures, Programs{}, map[uint32]string{}
	for field, p := range reflect.ValueOf(&programs).Elem().Fields() {
		p.Set(reflect.ValueOf(descriptor(field.Index[0])))
		names[uint32(field.Index[0])] = field.Name
	}
	for _, feature := range without {
		switchOff[feature](&features)
	}
	return For(f, features, programs), names
}

type line struct{ chain, text string }

func linesOf(t nft.Table, programs map[uint32]string) (all []line) {
	all = append(all, line{text: "table " + nft.FamilyName(t.Family) + " " + t.Name})
	if t.Set != nil {
		all = append(all, line{text: fmt.Sprint("set addresses ", t.Set)})
	}
	if t.UDPSeconds != 0 {
		all = append(all, line{text: fmt.Sprintf("ct timeout udp-timeout %d s", t.UDPSeconds)})
	}
	for _, c := range t.Chains {
		all = append(all, line{text: "\n" + nfttext.Chain(c)})
		for _, r := range c.Rules {
			all = append(all, line{c.Name, "\t" + nfttext.Rule(t.Family, r, programs)})
		}
	}
	return all
}

const goldenHead = `# The table with all features, in the order of its making. A line exists only with the features behind its #.
# spec/endpoint/group.go explains the groups, and datapath/bpf/marks.h the marks.
`

// One golden file shows all tables of a family, because a feature only adds lines.
func TestGoldenTable(t *testing.T) {
	features := slices.Sorted(maps.Keys(switchOff))
	for _, f := range []endpoint.Family{endpoint.IPv4, endpoint.IPv6} {
		full, needs := linesOf(sample(f)), map[line][]string{}
		for _, feature := range features {
			rest := linesOf(sample(f, feature))
			for _, l := range full {
				if !slices.Contains(rest, l) {
					needs[l] = append(needs[l], feature)
				}
			}
		}
		text := goldenHead
		for _, l := range full {
			text += strings.TrimSuffix(l.text+"  # "+strings.Join(needs[l], " "), "  # ") + "\n"
		}
		golden.Check(t, nft.FamilyName(f), text)

		for _, off := range subsets(features) {
			want := slices.DeleteFunc(slices.Clone(full), func(l line) bool {
				return slices.ContainsFunc(off, func(feature string) bool { return slices.Contains(needs[l], feature) })
			})
			if got := linesOf(sample(f, off...)); !slices.Equal(got, want) {
				t.Fatalf("%s without %s: the table is\n%s\nbut the golden file says\n%s", f, off, got, want)
			}
		}
	}
}

func subsets(names []string) [][]string {
	all := [][]string{nil}
	for _, name := range names {
		for _, s := range all {
			all = append(all, append(slices.Clone(s), name))
		}
	}
	return all
}
