package links

import (
	"fmt"
	"strings"

	"mknet/internal/text/quote"
	"mknet/spec/endpoint"
)

// notation says how a fault shows an object to the operator.
type notation struct {
	name    func(Step) string
	command func(Step) string
}

// Name returns the object's name as `ip` and `sysctl` show it.
func (s Step) Name() string { return s.Kind.notation.name(s) }

// showCommand returns a command that shows the object. Run it in the object's namespace.
func (s Step) showCommand() string {
	command := s.Kind.notation.command(s)
	if rest, ok := strings.CutPrefix(command, "ip "); ok && s.family() == endpoint.IPv6 {
		return "ip -6 " + rest
	}
	return command
}

var (
	asLink       = notation{Step.linkName, withLink("ip -d link show")}
	asQdisc      = notation{Step.linkName, withLink("tc qdisc show dev")}
	asNeighbour  = notation{Step.neighbourName, withLink("ip neigh show dev")}
	asLocalRoute = notation{Step.neighbourName, asLink.command}
	asRule       = notation{Step.ruleName, func(Step) string { return "ip rule show" }}
	asRoute      = notation{Step.routeName, Step.routeCommand}
	asAddress    = notation{
		func(s Step) string { return s.Prefix.String() + " dev " + s.Link },
		withLink("ip addr show dev"),
	}
	asSysctl = notation{
		func(s Step) string { return s.Path }, // with slashes, because a device's name may have dots
		func(s Step) string { return "sysctl " + quote.Word(s.Path) },
	}
	asFilter = notation{
		func(s Step) string { return s.Link + " " + s.hook() },
		func(s Step) string { return "tc filter show dev " + quote.Word(s.Link) + " " + s.hook() },
	}
)

func withLink(command string) func(Step) string {
	return func(s Step) string { return command + " " + quote.Word(s.Link) }
}

func (s Step) linkName() string { return s.Link }

func (s Step) neighbourName() string { return s.Via.String() + " dev " + s.Link }

func (s Step) ruleName() string {
	switch {
	case s.Src.IsValid():
		return fmt.Sprintf("from %s lookup %d", s.Src, s.Table)
	case s.IPv6:
		return fmt.Sprintf("from ::/0 iif %s lookup %d", s.Link, s.Table)
	}
	return fmt.Sprintf("iif %s lookup %d", s.Link, s.Table)
}

// routeName returns the arguments for `ip route`, without source and protocol.
func (s Step) routeName() string {
	var b strings.Builder
	if s.Blackhole {
		b.WriteString("unreachable ")
	}
	if s.Prefix == anywhere {
		b.WriteString("default")
	} else {
		b.WriteString(s.Prefix.String())
	}
	if s.Via.IsValid() {
		b.WriteString(" via " + s.Via.String())
	}
	if s.Link != "" {
		b.WriteString(" dev " + s.Link)
	}
	if s.Table != 0 {
		fmt.Fprintf(&b, " table %d", s.Table)
	}
	return b.String()
}

func (s Step) routeCommand() string {
	switch {
	case s.Table != 0:
		return fmt.Sprintf("ip route show table %d", s.Table)
	case s.Where == inNS:
		return "ip route show"
	}
	return "ip route show " + s.Prefix.String()
}
