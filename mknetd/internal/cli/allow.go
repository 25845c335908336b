package cli

import (
	"encoding/json"
	"fmt"

	"github.com/spf13/cobra"

	"mknet/spec/client"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

const targetHelp = `A DOMAIN is NAME[:PORT][/PROTOCOL]:

  example.org              port 443; mknet checks the TLS server name
  '*.example.org'          the same for all names below example.org
  example.org:22           TCP to the name's addresses, without that check
  example.org:8443/tls     the protocol is tls, tcp or udp
`

const privateHelp = "the domains may have private addresses, too"

func (p *Program) policyAllow() *cobra.Command {
	var private bool
	cmd := asking(&cobra.Command{
		Use: "allow NAME DOMAIN...", Short: "let one endpoint connect to more domain names", Args: cobra.MinimumNArgs(2),
		Long: "Allow adds to the endpoint's own policy. Without one, the endpoint gets a policy that\nrejects all else. Several calls at once lose nothing. " + targetHelp + exitHelp,
	}, func(cmd *cobra.Command, c *client.Client, args []string) error {
		rules, err := parseTargets(args[1:], private)
		if err != nil {
			return err
		}
		text, err := json.Marshal(policy.SecurityGroupSpec{}.Allowing(rules...))
		if err != nil {
			return err
		}
		ep, err := find(cmd.Context(), c, args[0])
		if err != nil {
			return err
		}
		out, err := c.WidenEndpointPolicy(cmd.Context(), ep.Generation, endpoint.Policy(text))
		if err = p.changed(args[0], out, err); err == nil && ep.Policy == "" {
			p.noteEnd(ep)
		}
		return err
	})
	cmd.Flags().BoolVar(&private, "private", false, privateHelp)
	return cmd
}

func parseTargets(targets []string, private bool) (rules []policy.GroupEgress, _ error) {
	for _, target := range targets {
		rule, err := policy.ParseTarget(target)
		if err != nil {
			return nil, err
		}
		rule.To[0].Private = private
		rules = append(rules, rule)
	}
	return rules, nil
}

// noteEnd tells the operator if a restart would leave the endpoint without a policy.
func (p *Program) noteEnd(ep endpoint.Endpoint) {
	if ep.BasePolicy == "" {
		fmt.Fprintln(p.Stderr, `mknetd: note: this policy ends with the endpoint, also at a restart. To begin closed, give the network's CNI configuration the key "policy"`)
	}
}
