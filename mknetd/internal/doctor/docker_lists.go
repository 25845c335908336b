package doctor

import (
	"fmt"
	"maps"
	"slices"

	"mknet/mknetd/internal/containers"
	"mknet/mknetd/internal/quote"
)

func checkLists(n *Input) (found []Finding) {
	states := containers.ReadListStates(n.Config)
	for _, name := range slices.Sorted(maps.Keys(states.Unenforced)) {
		found = append(found, Finding{
			What: fmt.Sprintf("network %q only %ss, so its containers reach every site", name, states.Unenforced[name]),
			Do: fmt.Sprintf("read `mknetd policy show --network %s`, then run `mknetd policy enforce --network %[1]s`",
				quote.Word(name)),
		})
	}
	for _, name := range slices.Sorted(maps.Keys(states.Lost)) {
		found = append(found, Finding{
			What: fmt.Sprintf("container %q has left the network %q and its list, but stays confined",
				name, states.Lost[name]),
			Do: "to open the container, restart it; or connect it to a network with a list",
		})
	}
	return found
}
