package trace

import (
	"mknet/internal/text/lazyre"
	"mknet/mknetd/internal/kernel/datapath/table"
)

// These match whole names, because a user's table or chain may have "mknet" in its name too.
var (
	ownTable   = lazyre.New(`^mknet(-(nodes|foreign|dockerd|dns|host|(shares|trace)-[0-9a-f]{8}))?$`)
	quotaTable = lazyre.New(`^mknet-shares-[0-9a-f]{8}$`)
	ownChain   = lazyre.New(`^(MKNET-(PRE|NEW|TO|FROM|IN|ROUTE|PASS|MASQUERADE|RANDOM|(FWD|POST)(-[0-9a-f.]+)?)|` +
		`MKNET_(PORTS|HAIRPIN|NODES)|MK-[0-9a-f]{12})$`)
)

// isOwn reports whether a hop is a rule in one of mknet's tables or chains.
func isOwn(h hop) bool {
	if inIPTables(h) {
		return ownChain().MatchString(h.Chain)
	}
	return h.Family != "inet" && ownTable().MatchString(h.Table)
}

// inPolicyTable reports whether a hop is a rule of the table that runs the eBPF programs.
func inPolicyTable(h hop) bool { return h.Family != "inet" && h.Table == table.Name }
