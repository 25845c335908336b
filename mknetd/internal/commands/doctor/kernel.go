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
	"github.com/google/nftables/xt"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/netns"
	"mknet/internal/linux/nlio"
	"mknet/internal/text/cure"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/spec/endpoint"
)

// feature is something that mknet needs from the kernel. doctor tries it, because a version
// number tells neither of backports nor of missing modules.
type feature struct {
	name string
	fix  kernelFix
	try  func() error // runs in a scratch namespace
}

// kernelFix gives the kernel a feature. Its reason is that of the finding.
type kernelFix struct {
	reason endpoint.Reason
	text   string
}

// noOption is the reason for a feature that cannot be a module.
const noOption = "no-option"

func newKernel(options string) kernelFix { return kernelFix{noOption, "boot a kernel with " + options} }

// module names options of deploy/kernel.config.
func module(names string, options ...string) kernelFix {
	text := fmt.Sprintf("run `%s`, or boot a kernel with CONFIG_%s",
		cure.AsRoot("modprobe "+names), strings.Join(options, " and CONFIG_"))
	return kernelFix{"no-module", text}
}

var (
	tunFix       = module("tun", "TUN")
	namespaceFix = newKernel("CONFIG_NAMESPACES and CONFIG_NET_NS")
	iptablesFix  = module("-a nft_compat ip_tables", "NETFILTER_XTABLES", "IP_NF_IPTABLES")
)

// features take little time, so doctor always tries them.
var features = []feature{
	{"the socket option SO_NETNS_COOKIE", kernelFix{noOption, "boot Linux 5.14 or newer"}, netns.ProbeCookies},
	{"a veth pair", module("veth", "VETH"), func() error {
		return netlink.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "probe0"}, PeerName: "probe1"})
	}},
	{"a routing rule", newKernel("CONFIG_IP_ADVANCED_ROUTER and CONFIG_IP_MULTIPLE_TABLES"), tryRoutingRule(unix.AF_INET)},
	{"a packet socket, for DHCP and the HTTP relay", module("af_packet", "PACKET"), func() error {
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		return unix.Close(fd)
	}},
	{"an eBPF program on a link", module("-a sch_ingress cls_bpf", "BPF_SYSCALL", "NET_SCHED", "NET_CLS_ACT", "NET_SCH_INGRESS", "NET_CLS_BPF"), tryFilter},
	{"a list of sockets, for NAT", module("-a tcp_diag udp_diag", "INET_DIAG", "INET_UDP_DIAG"), func() error {
		_, err := firewall.Served(endpoint.IPv4)
		return err
	}},
	{"conntrack over netlink", module("nf_conntrack_netlink", "NF_CONNTRACK", "NF_CT_NETLINK"), func() error {
		// The same module lists the expectations, and those are few.
		req := nlio.NetfilterRequest(unix.NFNL_SUBSYS_CTNETLINK_EXP, nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP)
		return nlio.Netfilter.Each(req, func(nlio.Attrs) {})
	}},
}

// nfTables is tried first. Without it, all of nftFeatures would fail too.
var nfTables = feature{"nf_tables", module("nf_tables", "NETFILTER", "NETFILTER_ADVANCED", "NF_TABLES", "NF_TABLES_IPV4"), tryRule()}

var (
	twoBytes = &expr.Immediate{Register: 1, Data: []byte{1, 1}}

	nftFeatures = []feature{
		{"the nf_tables expression ct", module("nft_ct", "NFT_CT"), tryRule(&expr.Ct{Register: 1})},
		{"the nf_tables expression limit", module("nft_limit", "NFT_LIMIT"), tryRule(&expr.Limit{Rate: 1, Unit: expr.LimitTimeSecond})},
		{"the nf_tables expression reject", module("nft_reject_ipv4", "NFT_REJECT"), tryRule(&expr.Reject{})},
		{"the nf_tables expression nat", module("-a nft_nat nft_chain_nat", "NF_NAT", "NFT_NAT"), tryRule(twoBytes, &expr.NAT{Family: unix.NFPROTO_IPV4, RegProtoMin: 1})},
		{"a match of iptables in nf_tables", module("-a nft_compat xt_comment", "NFT_COMPAT", "NETFILTER_XT_MATCH_COMMENT"), tryRule(&expr.Match{Name: "comment", Info: new(make(xt.Unknown, 256))})},
		{"the nf_tables expression redir, for policies with domain names", module("nft_redir", "NFT_REDIR"), tryRule(&expr.Redir{})},
		{"a conntrack zone, for policies with domain names", module("nft_ct", "NFT_CT", "NF_CONNTRACK_ZONES"), tryRule(twoBytes, &expr.Ct{Key: expr.CtKeyZONE, Register: 1, SourceRegister: true})},
	}
)

// features6 and extensions6 are tried only on a dual-stack node.
var (
	features6 = []feature{
		{"a routing rule for IPv6", newKernel("CONFIG_IPV6_MULTIPLE_TABLES"), tryRoutingRule(unix.AF_INET6)},
		{"the nf_tables expression fib for IPv6", module("nft_fib_ipv6", "NF_TABLES_IPV6", "NFT_FIB_IPV6"), tryRuleIn(nftables.TableFamilyIPv6, &expr.Fib{Register: 1, FlagDADDR: true, ResultADDRTYPE: true})},
	}
	extensions6 = []extension{
		{"rpfilter", "ip6t_rpfilter", "IP6_NF_MATCH_RPFILTER", "raw", "PREROUTING -m rpfilter"},
		{"icmp6", "ip6_tables", "IP6_NF_IPTABLES", "filter", "FORWARD -p ipv6-icmp -m icmp6 --icmpv6-type 128"},
		{"REJECT", "ip6t_REJECT", "IP6_NF_TARGET_REJECT", "filter", "FORWARD -j REJECT"},
	}
)

// table6 is needed wherever the kernel has IPv6, because another network of a confined pod could use that.
var table6 = feature{
	"a table of nf_tables for IPv6, to confine pods", module("nf_tables", "NF_TABLES_IPV6"),
	tryRuleIn(nftables.TableFamilyIPv6),
}

// programs is slow, so doctor does not try it if mknetd has them loaded.
var programs = feature{"mknet's eBPF code", newKernel("CONFIG_BPF_SYSCALL and CONFIG_BPF_JIT. Before Linux 6.8 it also needs CONFIG_DEBUG_INFO_BTF"), func() error {
	if _, err := datapath.MeasureVerifier(); !errors.Is(err, datapath.ErrNoCosts) {
		return err
	}
	return nil
}}

// extension is a match or target of our iptables rules, with a rule that uses it.
type extension struct{ name, module, option, table, rule string }

var extensions = []extension{
	{"addrtype", "xt_addrtype", "NETFILTER_XT_MATCH_ADDRTYPE", "filter", "FORWARD -m addrtype --src-type LOCAL"},
	{"bpf", "xt_bpf", "NETFILTER_XT_MATCH_BPF", "filter", `FORWARD -m bpf --bytecode "1,6 0 0 0"`},
	{"comment", "xt_comment", "NETFILTER_XT_MATCH_COMMENT", "filter", "FORWARD -m comment --comment probe"},
	{"connlimit", "xt_connlimit", "NETFILTER_XT_MATCH_CONNLIMIT", "filter", "FORWARD -m connlimit --connlimit-above 1"},
	{"conntrack", "xt_conntrack", "NETFILTER_XT_MATCH_CONNTRACK", "filter", "FORWARD -m conntrack --ctstate NEW"},
	{"devgroup", "xt_devgroup", "NETFILTER_XT_MATCH_DEVGROUP", "filter", "FORWARD -m devgroup --src-group 1"},
	{"mark", "xt_mark", "NETFILTER_XT_MARK", "filter", "FORWARD -m mark --mark 1"},
	{"rpfilter", "ipt_rpfilter", "IP_NF_MATCH_RPFILTER", "raw", "PREROUTING -m rpfilter"},
	{"statistic", "xt_statistic", "NETFILTER_XT_MATCH_STATISTIC", "filter", "FORWARD -m statistic --mode random --probability 1"},
	{"MARK", "xt_mark", "NETFILTER_XT_MARK", "filter", "FORWARD -j MARK --set-mark 1"},
	{"MASQUERADE", "xt_MASQUERADE", "NETFILTER_XT_TARGET_MASQUERADE", "nat", "POSTROUTING -j MASQUERADE"},
	{"SNAT", "xt_nat", "NETFILTER_XT_NAT", "nat", "POSTROUTING -j SNAT --to-source 192.0.2.1"},
	{"REJECT", "ipt_REJECT", "IP_NF_TARGET_REJECT", "filter", "FORWARD -j REJECT"},
}

// checkKernel tries the features also while mknetd runs, because it starts without many of them.
func checkKernel(ctx context.Context, n *Input) (found []Finding) {
	if tun, err := os.Open(filepath.Join(n.Dev, "net/tun")); err != nil {
		found = oneFor("no-tun", "child kernels get no network: "+err.Error(), tunFix.text)
	} else {
		tun.Close()
	}
	for _, f := range n.families() {
		_, err := exec.LookPath(n.inFlavour(firewall.Command(f)) + "-restore")
		n.noteError(err, cure.GetIPTables())
	}
	dual := len(n.families()) > 1
	err := netns.Scratch(func() error {
		found = append(found, lacking(features...)...)
		if none := lacking(nfTables); none != nil {
			found = append(found, none...)
		} else {
			found = append(found, lacking(nftFeatures...)...)
			if _, err := os.Stat("/proc/sys/net/ipv6"); err == nil && !dual {
				found = append(found, lacking(table6)...)
			}
		}
		found = append(found, lackingExtensions(ctx, n.inFlavour("iptables"), extensions)...)
		if dual {
			found = append(found, lacking(features6...)...)
			found = append(found, lackingExtensions(ctx, n.inFlavour("ip6tables"), extensions6)...)
		}
		return nil
	})
	if err != nil {
		found = append(found, finding(noOption, "a network namespace cannot be made: "+err.Error(), namespaceFix.text))
	}
	mayLackPrograms := n.daemonErr != nil || n.hasCause("no-data-path")
	if mayLackPrograms && (n.Config.RequiresEBPF() || n.named) {
		found = append(found, lacking(programs)...)
	}
	for i, f := range found {
		if f.Reason == noOption { // such a fix has no command
			found[i].Do += n.thenCheck()
		}
	}
	return found
}

func lacking(features ...feature) (found []Finding) {
	for _, f := range features {
		if err := f.try(); err != nil {
			found = append(found, finding(f.fix.reason,
				fmt.Sprintf("the kernel refuses %s: %s", f.name, firstLine(err.Error())), f.fix.text))
		}
	}
	return found
}

// lackingExtensions gives one finding for all, because they come in one package.
func lackingExtensions(ctx context.Context, program string, all []extension) []Finding {
	reason := tryExtensions(ctx, program, all...)
	if reason == nil || errors.Is(reason, exec.ErrNotFound) { // checkIPTables reports a missing program
		return nil
	}
	var names, modules, options []string
	for _, e := range all {
		if tryExtensions(ctx, program, e) != nil {
			names, modules, options = append(names, e.name), append(modules, e.module), append(options, e.option)
		}
	}
	if len(names) == 0 {
		return oneFor("rules-refused", program+" refuses a set of rules: "+reason.Error(), iptablesFix.text)
	}
	return oneFor("no-extension",
		fmt.Sprintf("%s cannot use %s, so mknetd cannot write its rules: %v", program, strings.Join(names, ", "), reason),
		module("-a nft_compat "+strings.Join(modules, " "), options...).text+
			", or install iptables again. RHEL has the modules in kernel-modules-extra")
}

func tryExtensions(ctx context.Context, program string, list ...extension) error {
	var script strings.Builder
	for _, table := range []string{"raw", "nat", "filter"} {
		var rules strings.Builder
		for _, e := range list {
			if e.table == table {
				fmt.Fprintln(&rules, "-A", e.rule)
			}
		}
		if rules.Len() > 0 {
			fmt.Fprintf(&script, "*%s\n%sCOMMIT\n", table, &rules)
		}
	}
	cmd := exec.CommandContext(ctx, program+"-restore")
	cmd.Stdin = strings.NewReader(script.String())
	// The scratch namespace is its own lock, so legacy iptables does not wait for the host's.
	cmd.Env = append(os.Environ(), "XTABLES_LOCKFILE=/proc/self/ns/net")
	out, err := cmd.CombinedOutput()
	if err != nil && len(out) > 0 {
		return errors.New(firstLine(string(out)))
	}
	return err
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

func tryRoutingRule(family int) func() error {
	return func() error {
		rule := netlink.NewRule()
		rule.Family, rule.Table, rule.Priority = family, unix.RT_TABLE_MAIN, 1
		return netlink.RuleAdd(rule)
	}
}

func tryRule(rule ...expr.Any) func() error { return tryRuleIn(nftables.TableFamilyIPv4, rule...) }

func tryRuleIn(family nftables.TableFamily, rule ...expr.Any) func() error {
	return func() error {
		var c nftables.Conn
		table := c.AddTable(&nftables.Table{Name: "probe", Family: family})
		c.AddRule(&nftables.Rule{Table: table, Chain: c.AddChain(&nftables.Chain{Name: "probe", Table: table}), Exprs: rule})
		return c.Flush()
	}
}
