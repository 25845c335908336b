package doctor

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"mknet/internal/text/cure"
	"mknet/internal/text/lazyre"
	"mknet/internal/text/quote"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/spec/endpoint"
)

// nftName matches the names that nft reads as one word. It joins its arguments, so a shell's quotes do not help.
var nftName = lazyre.New(`^[A-Za-z_.][\w./-]*$`)

// advice says how a chain lets the needed packets of these pools pass.
func (need need) advice(r nft.Refusal, pools []netip.Prefix) string {
	if !nftName.MatchString(r.Table) || !nftName.MatchString(r.Chain) {
		return "nothing if you want that. Otherwise " + need.cure + " there: " + cure.AsRoot("nft list ruleset")
	}
	chain := r.Family + " " + r.Table + " " + r.Chain
	otherwise := "nothing if you want that (see `" + cure.AsRoot("nft list chain "+chain) + "`). Otherwise "
	accept := otherwise + need.cure + " in your firewall's file, and for now: "
	ofIPTables := r.Family != "inet" && r.Chain == strings.ToUpper(r.Chain) &&
		slices.Contains([]string{"raw", "mangle", "nat", "filter", "security"}, r.Table)
	program := r.Family + "tables-nft -t " + r.Table
	// In a table of iptables, an accept before the rule could skip mknet's guards.
	switch {
	case r.Table == "firewalld":
		return otherwise + "let firewalld trust the pools: " + trustInFirewalld(pools)
	case !ofIPTables:
		return accept + need.acceptInNFT(chain, r.Handle)
	case r.Handle == 0:
		return accept + need.acceptInIPTables(program+" -A "+r.Chain)
	case r.Jumps:
		return otherwise + "change the rule in a chain below it: " + cure.AsRoot(program+" -S")
	}
	return otherwise + "delete the rule from your firewall's file, and for now: " +
		cure.AsRoot(fmt.Sprintf("nft delete rule %s handle %d", chain, r.Handle))
}

func trustInFirewalld(pools []netip.Prefix) string {
	trust := "firewall-cmd --permanent --zone=trusted"
	for _, p := range pools {
		trust += " --add-source=" + p.String()
	}
	return cure.AsRoot(trust, "firewall-cmd --reload")
}

// acceptInNFT returns a command that accepts the packets just before the refusal, so that earlier denials still
// apply. It matches the group of mknet's links, which no other machine can forge.
func (need need) acceptInNFT(chain string, before uint64) string {
	ours := fmt.Sprintf("& %#x == %#x", uint32(endpoint.AnyGroupMask), endpoint.AnyGroup)
	script := "add rule " + chain
	if before != 0 {
		script = fmt.Sprintf("insert rule %s position %d", chain, before)
	}
	script += " iifgroup " + ours
	if need.packet.Port != 0 {
		script += fmt.Sprintf(" meta l4proto { tcp, udp } th dport %d", need.packet.Port)
	}
	script += " accept"
	if need.hook == nft.Forward {
		script += fmt.Sprintf("; insert rule %s oifgroup %s ct state established,related accept", chain, ours)
	}
	return cure.AsRoot("nft " + quote.Word(script))
}

// acceptInIPTables is acceptInNFT for the policy of a chain of iptables. add is the beginning of each command.
func (need need) acceptInIPTables(add string) string {
	ours := fmt.Sprintf("%#x/%#x", endpoint.AnyGroup, uint32(endpoint.AnyGroupMask))
	from := add + " -m devgroup --src-group " + ours
	switch need.hook {
	case nft.Input:
		port := fmt.Sprintf(" --dport %d -j ACCEPT", need.packet.Port)
		return cure.AsRoot(from+" -p udp"+port, from+" -p tcp"+port)
	case nft.Forward:
		replies := add + " -m devgroup --dst-group " + ours + " -m conntrack --ctstate ESTABLISHED,RELATED"
		return cure.AsRoot(from+" -j ACCEPT", replies+" -j ACCEPT")
	}
	return cure.AsRoot(from + " -j ACCEPT")
}
