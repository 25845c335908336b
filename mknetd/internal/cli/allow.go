package cli

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"mknet/mknetd/internal/containers"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/spec/client"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

const targetHelp = `A LIST has entries, separated by commas, spaces or lines:

  example.org              port 443; mknet checks the TLS server name
  '*.example.org'          the same for all names below example.org
  example.org:22,8000-8099 TCP to the name's addresses, without that check
  example.org:8443/tls     the protocol is tls, tcp, udp or icmp
  db.example.org/private   the name may have a private address
  https://example.org      the site and port of a URL
  192.0.2.0/24:5432        an address or a network; IPv6 is '[2001:db8::1]:5432'
`

const privateHelp = "the domains may have private addresses, too"

func (p *Program) policyAllow() *cobra.Command {
	var o allowlist.Options
	var paths []string
	cmd := asking(&cobra.Command{
		Use: "allow NAME LIST...", Short: "let one endpoint connect to more domain names", Args: cobra.MinimumNArgs(1),
		Long: "Allow adds to the endpoint's own policy. Without one, the endpoint gets a policy that\nrejects all else. Several calls at once lose nothing.\n\n" + targetHelp + exitHelp,
	}, func(cmd *cobra.Command, c *client.Client, args []string) error {
		rules, err := p.readLists(cmd, o, args[1:], paths)
		if err != nil {
			return err
		}
		text, err := json.Marshal(policy.SecurityGroupSpec{Egress: rules})
		if err != nil {
			return err
		}
		return eachLink(cmd.Context(), c, args[0], func(ep endpoint.Endpoint) error {
			if links.OfContainerEngine(ep) {
				if err := containers.RefuseHost(rules); err != nil {
					return err
				}
			}
			out, err := c.WidenEndpointPolicy(cmd.Context(), ep.Generation, endpoint.Policy(text))
			if err = p.changed(args[0], out, err); err == nil && ep.Policy == "" {
				p.noteEnd(ep)
			}
			return err
		})
	})
	cmd.Flags().BoolVar(&o.Private, "private", false, privateHelp)
	cmd.Flags().StringArrayVarP(&paths, "filename", "f", nil, "read a LIST from this `FILE`, or - for standard input; may be given again")
	return cmd
}

// readLists returns the rules for the lists in some words and files.
func (p *Program) readLists(cmd *cobra.Command, o allowlist.Options, words, paths []string) ([]policy.GroupEgress, error) {
	var sum runPolicy
	if err := sum.addList(o, words...); err != nil {
		return nil, err
	}
	for _, path := range paths {
		text, err := readLimited(cmd.InOrStdin(), path)
		if err != nil {
			return nil, err
		}
		if !allowlist.IsList(text) {
			return nil, fmt.Errorf("%s has no list of names; for a policy, use mknetd policy set", visible(path))
		}
		if err := sum.addList(o, string(text)); err != nil {
			return nil, fmt.Errorf("%s: %w", visible(path), err)
		}
	}
	if len(sum.spec.Egress) == 0 {
		return nil, errors.New("name what to allow: mknetd policy allow NAME example.org")
	}
	p.warn(sum.warnings)
	return sum.spec.Egress, nil
}

// noteEnd tells the operator if a restart would leave the endpoint without a policy.
func (p *Program) noteEnd(ep endpoint.Endpoint) {
	if ep.BasePolicy == "" && links.OfContainerEngine(ep) {
		fmt.Fprintln(p.Stderr, "mknetd: note: this policy ends when the container stops. To begin closed, make its network with -o allow=LIST")
	} else if ep.BasePolicy == "" {
		fmt.Fprintln(p.Stderr, `mknetd: note: this policy ends with the endpoint, also at a restart. To begin closed, give the network's CNI configuration the key "policy"`)
	}
}
