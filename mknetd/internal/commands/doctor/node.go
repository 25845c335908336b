package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"mknet/internal/text/cure"
	"mknet/internal/text/quote"
	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
)

// sysctl returns a number below /proc/sys/net; 0 if the file does not exist.
func (n *Input) sysctl(name string) int {
	text, _ := os.ReadFile(filepath.Join(n.Proc, "sys/net", name))
	v, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	return v
}

func checkConntrack(_ context.Context, n *Input) []Finding {
	_, err := os.ReadFile(filepath.Join(n.Proc, "sys/net/netfilter/nf_conntrack_max"))
	n.noteError(err, module("nf_conntrack", "NF_CONNTRACK").text)
	count, limit := n.sysctl("netfilter/nf_conntrack_count"), n.sysctl("netfilter/nf_conntrack_max")
	if limit == 0 || count*10 < limit*9 {
		return nil
	}
	return one(fmt.Sprintf("connection tracking is full, so new connections fail: %d of %d", count, limit),
		cure.AsRoot(fmt.Sprintf("sysctl -w net.netfilter.nf_conntrack_max=%d", 2*limit)))
}

func checkConnections(_ context.Context, n *Input) (found []Finding) {
	count, err := conntrack.Count()
	if err != nil {
		return n.unreadable(err.Error())
	}
	for _, ep := range n.endpoints {
		for _, a := range ep.Addresses() { // the limit holds for each family
			if limit := n.Config.ConnectionLimit; limit > 0 && count[a] >= limit {
				found = append(found, Finding{
					What: fmt.Sprintf("%s has reached its connection limit, so new ones fail: %d", records.Name(ep), count[a]),
					Do:   "set a larger connectionLimit, or look where they go: " + cure.AsRoot("conntrack -L -s "+a.String()),
				})
			}
		}
	}
	return found
}

func checkFragments(_ context.Context, n *Input) []Finding {
	return append(n.fragmentFindings(endpoint.IPv4, "ipv4/ipfrag_high_thresh", "ip[6:2] & 0x3fff != 0"),
		n.fragmentFindings(endpoint.IPv6, "netfilter/nf_conntrack_frag6_high_thresh", "ip6[6] = 44")...)
}

func (n *Input) fragmentFindings(f endpoint.Family, memory, filter string) (found []Finding) {
	used, err := datapath.FragmentMemory(n.Config.PinDir(), f)
	if errors.Is(err, fs.ErrNotExist) {
		if slices.Contains(n.families(), f) {
			n.noteMapError(err)
		}
		return nil // checkHealth reports a missing data path
	}
	if err != nil {
		return n.unreadable(err.Error())
	}
	free := int64(n.sysctl(memory)) - used[datapath.Unknown]
	for _, ep := range n.endpoints {
		if own := used[ep.Address]; own > 0 && own > free-datapath.LargestDatagram {
			found = append(found, Finding{
				What: fmt.Sprintf("%s has used up its share of the memory for fragments, so its large datagrams are lost", records.Name(ep)),
				Do:   "look at the fragments that it sends: " + cure.AsRoot("tcpdump -ni "+ep.HostLink+" "+quote.Word(filter)),
			})
		}
	}
	return found
}

// checkNeighbours names the endpoints that have used up their share of a table of neighbours.
func checkNeighbours(_ context.Context, n *Input) (found []Finding) {
	for _, f := range n.families() {
		dropped, err := datapath.ScansDropped(n.Config.PinDir(), f)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // checkHealth reports a missing data path
			return n.unreadable(err.Error())
		}
		n.noteMapError(err)
		do := "let it send more slowly"
		if sysctl, size := datapath.NeighbourTable(f); size > 0 && size < datapath.LargestNeighbourTable {
			enlarge := cure.AsRoot(fmt.Sprintf("sysctl -w %s=%d", sysctl, 4*size))
			then := ", and " + n.restartDaemon()
			if command := n.restartCommand(); command != "" {
				then = " && " + command
			}
			do += ", or enlarge the table: " + enlarge + then
		}
		for _, ep := range n.endpoints {
			// An earlier endpoint may have had the address.
			if at := dropped[ep.Address]; at.After(ep.CreatedAt) && time.Since(at) < 10*time.Minute {
				found = append(found, Finding{
					What: fmt.Sprintf("%s has used up its share of the %s table of neighbours, as a scan does, so some of its packets were dropped %s ago", records.Name(ep), f, time.Since(at).Round(time.Second)),
					Do:   do,
				})
			}
		}
	}
	return found
}

func checkIPTables(ctx context.Context, n *Input) (found []Finding) {
	for _, f := range n.families() {
		found = append(found, n.flavours(ctx, firewall.Command(f))...)
	}
	return found
}

// inFlavour returns the program that mknetd runs for iptables or ip6tables, by the key firewall.
func (n *Input) inFlavour(command string) string {
	return cmp.Or(strings.Replace(n.Config.IPTables(), "iptables", command, 1), command)
}

// flavours checks the programs of iptables or of ip6tables.
func (n *Input) flavours(ctx context.Context, command string) (found []Finding) {
	program := n.inFlavour(command)
	version, err := exec.CommandContext(ctx, program, "-V").Output()
	if err != nil {
		return oneFor("no-program", program+" does not run: "+err.Error(), cure.GetIPTables())
	}
	for _, dir := range []string{"restore", "save"} {
		if _, err := exec.LookPath(program + "-" + dir); err != nil {
			found = append(found, finding("no-program", err.Error(), cure.GetIPTables()))
		}
	}
	other, nft := command+"-nft", strings.Contains(string(version), "nf_tables")
	if nft {
		other = command + "-legacy"
		if names, _ := os.ReadFile("/proc/thread-self/net/" + strings.Replace(command, "tables", "_tables_names", 1)); len(names) == 0 {
			return found // no legacy tables
		}
	}
	out, err := exec.CommandContext(ctx, other+"-save").Output() // a host may have only one flavour
	if err != nil && nft && !errors.Is(err, exec.ErrNotFound) {
		n.cannotRun("the kernel has legacy tables: "+err.Error(), "see why it fails: "+cure.AsRoot(other+"-save"))
	}
	switch rules := strings.Count(string(out), "\n-A "); {
	case strings.Contains(string(out), "\n-A MKNET-"):
		found = append(found, finding("old-rules",
			other+" has rules of an earlier mknetd. They still affect packets, but follow no change",
			"restart the node. Or delete all endpoints, stop mknetd, and run: "+n.mknetd("purge")))
	case nft && rules > 0:
		found = append(found, finding("other-flavour",
			fmt.Sprintf("%d rules of %s also affect packets", rules, other),
			"move them to "+program+": "+cure.AsRoot(other+"-save")))
	}
	return found
}
