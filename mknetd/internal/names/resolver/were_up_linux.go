package resolver

import (
	"encoding/json"
	"net/netip"
	"os"
	"slices"
)

// wereUpFile has the DNS servers that have answered since the boot. Without it, a worker that starts during their
// outage would take the host for one without DNS, and leave each name to the company's proxy.
func (p *parent) wereUpFile() string { return p.Control + ".servers" }

func (p *parent) readWereUp() (servers []netip.AddrPort) {
	text, _ := os.ReadFile(p.wereUpFile()) // missing until a server answers
	_ = json.Unmarshal(text, &servers)     // the same
	return servers
}

// takeReport also stores the report's servers for later workers.
func (p *parent) takeReport(r report) {
	if len(p.Proxy) > 0 && len(r.WereUp) > 0 && !slices.Equal(r.WereUp, p.readWereUp()) {
		text, _ := json.Marshal(r.WereUp) // addresses cannot fail
		if err := os.WriteFile(p.wereUpFile(), text, 0o600); err != nil {
			p.status.warn(Problem{Kind: Unusable, Text: "cannot note which DNS servers answer: " + err.Error()})
		}
	}
	p.status.update(r)
}
