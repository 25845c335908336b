package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"mknet/mknetd/internal/flows/summary"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/policy"
	"mknet/spec/textfile"
)

// denials collects the records that `mknetd run` lists at its end.
type denials struct {
	spec   policy.SecurityGroupSpec
	search []string // the command's search domains
	audits bool     // whether to list what only `egressDefault: audit` has allowed

	flows []specapi.Flow
	found map[string]bool // allowed names that exist
}

// listDenied prints the denied flows and queries, if there are any.
func (p *Program) listDenied(ctx context.Context, c *client.Client, req specapi.FlowRequest, d denials) error {
	d.found = map[string]bool{}
	if err := c.Flows(ctx, req, func(page specapi.FlowPage) error { d.add(page.Flows); return nil }); err != nil {
		return err
	}
	rows := summary.Of(slices.DeleteFunc(slices.Clone(d.flows), d.isSearch))
	if len(rows) == 0 {
		return nil
	}
	title := "denied"
	if d.audits && d.spec.EgressDefault == policy.Audit {
		title = "denied, or allowed only by audit"
	}
	fmt.Fprintf(p.Stderr, "mknetd: %s:\n", title)
	err := summary.Write(p.Stderr, rows)
	fmt.Fprint(p.Stderr, d.hints())
	return err
}

func (d *denials) add(flows []specapi.Flow) {
	for _, f := range flows {
		if f.Protocol == specapi.FlowDNS && f.Verdict == specapi.FlowAllowed {
			d.found[f.Name] = f.Note != specapi.FlowNotFound
		}
		// The table needs a not-found record to fold the search domains of an audited name.
		if f.Verdict != specapi.FlowAllowed || d.audits && (f.Note == specapi.FlowAudited || f.Note == specapi.FlowNotFound) {
			d.flows = append(d.flows, f)
		}
	}
}

// isSearch reports whether a query has only tried a search domain on a name that resolves.
// A single label means nothing without a search domain, so the program may need that query.
func (d *denials) isSearch(f specapi.Flow) bool {
	return f.Protocol == specapi.FlowDNS && !d.found[f.Name] && slices.ContainsFunc(d.search, func(domain string) bool {
		name, cut := strings.CutSuffix(f.Name, "."+strings.ToLower(strings.TrimSuffix(domain, ".")))
		return cut && d.found[name] && strings.Contains(name, ".")
	})
}

// hints explains the denials that another --allow does not cure.
func (d *denials) hints() (text string) {
	if i := slices.IndexFunc(d.flows, func(f specapi.Flow) bool { return deniedByACL(f) && !d.isSearch(f) && d.wants(f) }); i >= 0 {
		f := d.flows[i]
		text += fmt.Sprintf("hint: %s has denied %s, and --allow cannot overrule a NetworkACL\n", textfile.Visible(f.Rule), peerOf(f))
	}
	if i := slices.IndexFunc(d.flows, func(f specapi.Flow) bool { return deniedPrivate(f) && !d.lists(f.Name, true) }); i >= 0 {
		text += fmt.Sprintf("hint: %s has a private address, which only --allow with --private opens, or `private: true` in a file\n", d.flows[i].Name)
	}
	return text
}

// wants is false for a query that the command's own policy denies, too.
func (d *denials) wants(f specapi.Flow) bool {
	return f.Protocol != specapi.FlowDNS || d.lists(f.Name, false)
}

// lists reports whether a rule has the name; if private is set, also for private addresses.
func (d *denials) lists(name string, private bool) bool {
	return slices.ContainsFunc(d.spec.Egress, func(r policy.GroupEgress) bool {
		return slices.ContainsFunc(r.To, func(p policy.Peer) bool {
			return p.Domain != "" && policy.MatchDomain(p.Domain, name) && (p.Private || !private)
		})
	})
}

func peerOf(f specapi.Flow) string {
	if f.Protocol == specapi.FlowDNS {
		return f.Name
	}
	return strings.TrimSpace(f.Name + " " + summary.Target(f))
}
