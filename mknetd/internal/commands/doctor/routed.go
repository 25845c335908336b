package doctor

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/table"
	"mknet/mknetd/internal/kernel/nft"
)

// namedClients limits the addresses in the finding.
const namedClients = 8

// checkRouted names machines and networks that have a route to the pods and were refused.
// Their connections just time out.
func checkRouted(_ context.Context, n *Input) []Finding {
	if n.Config.RoutedFrom != nil && len(n.Config.RoutedFrom) == 0 { // the administrator has decided
		return nil
	}
	var clients []netip.Addr
	for _, f := range n.families() {
		refused, err := nft.Sources(f, table.Name)
		if !errors.Is(err, unix.ENOENT) { // without the set, no rule refuses a client
			n.noteError(err, n.runAllChecks())
		}
		clients = append(clients, refused...)
	}
	if len(clients) == 0 {
		return nil
	}
	var names []string
	for _, a := range clients[:min(len(clients), namedClients)] {
		names = append(names, a.String())
	}
	return one(
		fmt.Sprintf("in the last %.0f minutes, connections to the addresses of pods were refused from %s, because routedFrom does not list them",
			nft.SourceTime.Minutes(), more(strings.Join(names, ", "), len(clients)-len(names)+1)),
		fmt.Sprintf("to admit them, add their networks to routedFrom in %s, such as `routedFrom: [%s]`. "+
			"To admit no network without this note, write `routedFrom: []`. Then %s",
			n.ConfigAt, netip.PrefixFrom(clients[0], clients[0].BitLen()), n.restartDaemon()))
}
