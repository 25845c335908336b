package doctor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/datapath"
	"mknet/mknetd/internal/netns"
)

// feature is something that mknet needs from the kernel. doctor tries it, because a version
// number tells neither of backports nor of missing modules.
type feature struct {
	name, fix string
	try       func() error // runs in a scratch namespace
}

func module(name, option string) string {
	return fmt.Sprintf("modprobe %s, or boot a kernel with CONFIG_%s", name, option)
}

// endpointFeatures are first used by an ADD.
var endpointFeatures = []feature{
	{"the socket option SO_NETNS_COOKIE", "boot Linux 5.14 or newer", netns.ProbeCookies},
	{"a veth pair", module("veth", "VETH"), func() error {
		return netlink.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "probe0"}, PeerName: "probe1"})
	}},
	{"an eBPF program on a link", module("-a sch_ingress cls_bpf", "NET_SCH_INGRESS and CONFIG_NET_CLS_BPF"), tryFilter},
	{"conntrack over netlink", module("nf_conntrack_netlink", "NF_CT_NETLINK"), func() error {
		_, err := netlink.ConntrackTableList(netlink.ConntrackTable, unix.AF_INET)
		return err
	}},
}

// startFeatures are used by the start of mknetd.
var startFeatures = []feature{
	{"a routing rule", "boot a kernel with CONFIG_IP_MULTIPLE_TABLES", func() error {
		rule := netlink.NewRule()
		rule.Table = unix.RT_TABLE_MAIN
		rule.Priority = 1
		return netlink.RuleAdd(rule)
	}},
	{"mknet's eBPF code", "boot a kernel of docs/operations.md, with CONFIG_BPF_SYSCALL", func() error {
		if _, err := datapath.MeasureVerifier(); !errors.Is(err, datapath.ErrNoCosts) {
			return err
		}
		return nil
	}},
	{"nf_tables with conntrack", module("-a nf_tables nft_ct", "NF_TABLES_IPV4 and CONFIG_NFT_CT"), tryExpression(&expr.Ct{Register: 1})},
	{"the nf_tables expression fib", module("nft_fib_ipv4", "NFT_FIB_IPV4"), tryExpression(&expr.Fib{Register: 1, FlagSADDR: true, ResultADDRTYPE: true})},
	{"the nf_tables expression reject", module("nft_reject_ipv4", "NFT_REJECT"), tryExpression(&expr.Reject{})},
}

// extensions are the matches and targets of our iptables rules, each with a rule that uses it.
var extensions = []struct{ name, module, rule string }{
	{"addrtype", "xt_addrtype", "-m addrtype --src-type LOCAL"},
	{"bpf", "xt_bpf", "-m bpf --bytecode 1,6\t0\t0\t0"},
	{"comment", "xt_comment", "-m comment --comment probe"},
	{"connlimit", "xt_connlimit", "-m connlimit --connlimit-above 1"},
	{"conntrack", "xt_conntrack", "-m conntrack --ctstate NEW"},
	{"devgroup", "xt_devgroup", "-m devgroup --src-group 1"},
	{"hashlimit", "xt_hashlimit", "-m hashlimit --hashlimit-above 1/sec --hashlimit-name probe"},
	{"mark", "xt_mark", "-m mark --mark 1"},
	{"rpfilter", "ipt_rpfilter", "-t raw -A PREROUTING -m rpfilter"},
	{"statistic", "xt_statistic", "-m statistic --mode random --probability 1"},
	{"MARK", "xt_mark", "-j MARK --set-mark 1"},
	{"MASQUERADE", "xt_MASQUERADE", "-t nat -A POSTROUTING -j MASQUERADE"},
	{"REJECT", "ipt_REJECT", "-j REJECT"},
}

// checkKernel tries the features that a running mknetd and its endpoints do not prove.
func checkKernel(ctx context.Context, n *Node) (found []Finding) {
	if tun, err := os.Open(filepath.Join(n.Dev, "net/tun")); err != nil {
		found = one("child kernels get no network: "+err.Error(), module("tun", "TUN"))
	} else {
		tun.Close()
	}
	if len(n.endpoints) > 0 {
		return found
	}
	err := netns.Scratch(func() error {
		found = append(found, lacking(endpointFeatures)...)
		if n.daemonErr != nil {
			found = append(found, lacking(startFeatures)...)
			found = append(found, lackingExtensions(ctx)...)
		}
		return nil
	})
	if err != nil {
		found = append(found, Finding{What: "a network namespace cannot be made: " + err.Error(), Do: "run doctor with CAP_SYS_ADMIN, on a kernel with CONFIG_NET_NS"})
	}
	return found
}

func lacking(features []feature) (found []Finding) {
	for _, f := range features {
		if err := f.try(); err != nil {
			found = append(found, Finding{What: fmt.Sprintf("the kernel refuses %s: %s", f.name, firstLine(err.Error())), Do: f.fix})
		}
	}
	return found
}

// lackingExtensions gives one finding for all, because they come in one package.
func lackingExtensions(ctx context.Context) []Finding {
	var names, modules, reasons []string
	for _, e := range extensions {
		if !strings.HasPrefix(e.rule, "-t ") {
			e.rule = "-A FORWARD " + e.rule
		}
		out, err := exec.CommandContext(ctx, "iptables", strings.Split("-w "+e.rule, " ")...).CombinedOutput()
		if errors.Is(err, exec.ErrNotFound) {
			return nil // checkIPTables reports it
		}
		if err != nil {
			names, modules, reasons = append(names, e.name), append(modules, e.module), append(reasons, firstLine(string(out)))
		}
	}
	if len(names) == 0 {
		return nil
	}
	return one(fmt.Sprintf("iptables cannot use %s, so mknetd does not start: %s", strings.Join(names, ", "), reasons[0]),
		"modprobe -a nft_compat "+strings.Join(modules, " ")+" (RHEL has them in kernel-modules-extra), or install iptables again")
}

func firstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return line
}

func tryFilter() error {
	const lo = 1
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, 0), asm.Return()}})
	if err != nil {
		return err
	}
	defer program.Close()
	if err := netlink.QdiscAdd(&netlink.Clsact{QdiscAttrs: netlink.QdiscAttrs{LinkIndex: lo, Parent: netlink.HANDLE_CLSACT}}); err != nil {
		return err
	}
	return netlink.FilterAdd(&netlink.BpfFilter{
		FilterAttrs: netlink.FilterAttrs{LinkIndex: lo, Parent: netlink.HANDLE_MIN_INGRESS, Protocol: unix.ETH_P_ALL},
		Fd:          program.FD(), DirectAction: true,
	})
}

func tryExpression(e expr.Any) func() error {
	return func() error {
		var c nftables.Conn
		table := c.AddTable(&nftables.Table{Name: "probe", Family: nftables.TableFamilyIPv4})
		c.AddRule(&nftables.Rule{Table: table, Chain: c.AddChain(&nftables.Chain{Name: "probe", Table: table}), Exprs: []expr.Any{e}})
		return c.Flush()
	}
}
