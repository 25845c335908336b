package wanted

import (
	"testing"

	"mknet/mknetd/internal/records/published"
	"mknet/spec/endpoint"
)

func TestTieOfTwoNetworks(t *testing.T) {
	member := func(network, joinedWith string) *Member {
		ports := []published.Port{{HostPort: 8080, ContainerPort: 80, Protocol: "tcp"}}
		return &Member{NetworkName: network, Ports: ports, routing: routing{JoinedWith: joinedWith}}
	}
	for _, c := range []struct {
		name          string
		first, second *Member
		want          string
	}{
		{"a start", member("back", "1"), member("front", "1"), "back"},
		{"a start in the other order", member("front", "1"), member("back", "1"), "back"},
		{"a later connect", member("front", "1"), member("back", "2"), "front"},
		{"a restart of mknetd", member("front", ""), member("back", ""), "front"},
	} {
		routers := map[endpoint.Family]*Member{endpoint.IPv4: c.first}
		got, err := For(Facts{Members: []*Member{c.first, c.second}, Routers: routers, Publisher: c.first})
		if err != nil {
			t.Fatal(err)
		}
		if router := got.Routers[endpoint.IPv4]; router != got.Publisher || router.NetworkName != c.want {
			t.Errorf("%s: %s routes and %s publishes, want %s", c.name, router.NetworkName, got.Publisher.NetworkName, c.want)
		}
	}
}
