package allowlist

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func TestEntriesKeepTheirMeaning(t *testing.T) {
	o := Options{Host: true}
	var valid []string
	for _, host := range strings.Fields(`example.org *.example.org * db 80-90. Bücher.example localhost ingress
		192.0.2.1 192.0.2.0/24 0.0.0.0/0 [2001:db8::1] [2001:db8::/32] [::/0]`) {
		for _, rest := range strings.Fields(`:443 :80,443 :* :400-500 :443/tcp :8443/tls :*/tls :53/udp :*/udp /icmp
			/private :22/private /icmp/private`) {
			if _, err := Parse(o, host+rest); err == nil {
				valid = append(valid, host+rest)
			}
		}
	}
	meaning := func(l List) string {
		var rules []string
		for _, rule := range l.Rules {
			rules = append(rules, fmt.Sprint(rule))
		}
		slices.Sort(rules)
		return fmt.Sprint(slices.Compact(rules), l.HostPorts)
	}
	random := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		random.Shuffle(len(valid), func(i, j int) { valid[i], valid[j] = valid[j], valid[i] })
		want, err := Parse(o, strings.Join(valid[:1+random.IntN(4)], "\n"))
		if err != nil {
			t.Fatal(err)
		}
		for _, separator := range []string{", ", ",\n", " # learned\n"} {
			text := strings.Join(want.Words(), separator)
			if got, err := Parse(o, text); err != nil || meaning(got) != meaning(want) {
				t.Fatalf("%q: got %s, %v; want %s", text, meaning(got), err, meaning(want))
			}
		}
	}
}
