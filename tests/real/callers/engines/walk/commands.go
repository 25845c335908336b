package walk

import (
	"fmt"
	"strings"
)

// idle ends the command that starts a container. The probes bring their own servers.
const idle = " --stop-signal KILL box sleep 1000000"

// stranger is a container of another project, on a bridge of its own.
const stranger = "stranger"

// command is empty if the step is no command on this side.
func (m *model) command(s step, at side) string {
	c := s.container
	switch s.kind {
	case Run:
		return m.engine + " run -d" + runFlags(s, at) + idle
	case Start, Stop, Restart, Remove, Reload:
		return fmt.Sprintf("%s %s %s", m.engine, s.kind, at.name(c.name))
	case Connect, Disconnect:
		return fmt.Sprintf("%s %s %s %s", m.engine, s.kind, at.name(s.network.name), at.name(c.name))
	case DownAndUp:
		var names []string
		for _, c := range s.removed {
			names = append(names, at.name(c.name))
		}
		return fmt.Sprintf("%s rm -f %s; %[1]s network rm %[3]s; %s",
			m.engine, strings.Join(names, " "), at.name(s.network.name), m.createCommand(s.network, at))
	}
	if at == onBridge {
		return ""
	}
	entries := strings.Join(s.sites, " ")
	switch s.kind {
	case Learn:
		var learn, enforce string
		for _, n := range those(c.networks, (*network).listed) {
			learn += "mknetd policy learn --network " + n.name + "; "
			enforce += "; mknetd policy enforce --network " + n.name
		}
		return fmt.Sprintf("%s%s exec %s curl -sS https://%s%s", learn, m.engine, c.name, entries, enforce)
	case SetPolicy:
		return fmt.Sprintf("echo '%s' | mknetd policy set %s -f -", policyFor(s.sites), c.name)
	case Allow, RemovePolicy:
		return fmt.Sprintf("mknetd %s %s %s", s.kind, c.name, entries)
	case SetList:
		return fmt.Sprintf("echo %s | mknetd %s %s -f -", entries, s.kind, s.network.name)
	case AddToList, TakeFromList, ResetList:
		return fmt.Sprintf("mknetd %s %s %s", s.kind, s.network.name, entries)
	}
	return ""
}

func runFlags(s step, at side) string {
	flags := " --name " + at.name(s.container.name)
	for _, n := range s.born.networks {
		flags += " --network " + at.name(n.name)
	}
	for _, mapping := range s.born.published.mappings(at.hostPort(s.container)) {
		flags += " -p " + mapping
	}
	if s.born.comesBack {
		flags += " --restart unless-stopped"
	}
	return flags
}

func (b binding) mappings(hostPort int) []string {
	if b == nowhere {
		return nil
	}
	ports := fmt.Sprintf("%d:%d", hostPort, publicPort)
	if b == onLoopback {
		ports = "127.0.0.1:" + ports
	}
	return []string{ports + "/tcp", ports + "/udp"}
}

func policyFor(sites []string) string {
	var rules []string
	for _, site := range sites {
		rules = append(rules, "{to: [{domain: "+site+"}], protocol: tls, ports: [{port: 443}]}")
	}
	return "{egressDefault: reject, egress: [" + strings.Join(rules, ", ") + "]}"
}

func (m *model) createCommand(n *network, at side) string {
	command := m.engine + " network create --subnet " + at.subnet(n)
	if m.dualStack {
		command += " --ipv6 --subnet " + at.subnet6(n)
	}
	if n.internal {
		command += " --internal"
	}
	if at == onMknet {
		command += " -d mknet"
	}
	if at == onMknet && n.bornLearning {
		command += " -o learn=true"
	} else if at == onMknet && n.listed() {
		command += " -o allow=" + strings.Join(n.option, ",")
	}
	return command + " " + at.name(n.name)
}

// A flush takes the bridges' rules too, and neither engine notices. A restart of dockerd would bring
// them back, but it would also hide ports that mknetd has not repaired. So the walk keeps a copy.
const (
	saveBridgeRules = `
for tool in iptables ip6tables; do $tool-save | sed '/MKNET\|mknet\|CNI-/d' >/opt/$tool.rules; done
nft list ruleset | sed -n '/^table .* \(netavark\|docker-bridges\) /,/^}/p' >/opt/nft.rules`
	restoreBridgeRules = `
for tool in iptables ip6tables; do $tool-restore --noflush /opt/$tool.rules; done
nft -f /opt/nft.rules`
)
