package published

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestTextsKeepAllPorts(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		var ports []Port
		for i := range 1 + random.IntN(5) {
			first := Port{
				HostPort:      uint16(1 + 1000*i),
				ContainerPort: uint16(1 + 1000*random.IntN(5)),
				Protocol:      []string{"tcp", "udp"}[random.IntN(2)],
				HostIP:        []string{"", "127.0.0.1", "::", "2001:db8::1:80"}[random.IntN(4)],
			}
			for offset := range 1 + random.IntN(90) {
				ports = append(ports, first.plus(offset))
			}
		}
		texts := Texts(ports)
		got := Parse(texts)
		slices.SortFunc(got, func(a, b Port) int { return cmp.Compare(a.HostPort, b.HostPort) })
		if !slices.Equal(got, ports) || (len(texts) == len(ports)) != (len(ports) <= mostSingle) {
			t.Fatalf("seed %d: %d ports give %q", seed, len(ports), texts)
		}
	}
}

func TestTextsOfARecord(t *testing.T) {
	got := fmt.Sprint(Parse([]string{"[::1]:8080:80/tcp (repairing)", "65534-65535:1-2/udp", "damaged"}))
	if want := "[[::1]:8080:80/tcp 65534:1/udp 65535:2/udp]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
