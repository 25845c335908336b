package cli

import (
	"context"
	"encoding/json"
	"errors"
	"io"

	"github.com/spf13/cobra"

	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

const policySetHelp = `Set replaces the policy of one endpoint. If it succeeds, the policy is stored and
enforced, also for open connections. The file has the spec of a SecurityGroup:

  egressDefault: reject
  egress:
  - {to: [{domain: example.org}], protocol: tcp, ports: [{port: 443}]}

The rules add to the endpoint's SecurityGroups. Without an ingress rule in any of them,
the endpoint accepts no connection. NetworkACLs and cluster policies still apply.
`

func (p *Program) policySet() *cobra.Command {
	var paths []string
	cmd := asking(&cobra.Command{
		Use: "set NAME -f FILE", Short: "give one endpoint a policy of its own", Args: cobra.ExactArgs(1), Long: policySetHelp + exitHelp,
	}, func(cmd *cobra.Command, c *client.Client, args []string) error {
		if len(paths) != 1 {
			return errors.New("name one file with the policy: mknetd policy set NAME -f FILE")
		}
		own, err := readOwnPolicy(cmd.InOrStdin(), paths[0])
		if err != nil {
			return p.changed(paths[0], specapi.PolicyChange{}, err)
		}
		gen, err := generationOf(cmd.Context(), c, args[0])
		if err != nil {
			return err
		}
		out, err := c.SetEndpointPolicy(cmd.Context(), gen, own)
		return p.changed(paths[0], out, err)
	})
	cmd.Flags().StringArrayVarP(&paths, "filename", "f", nil, "file with the policy, - for standard input")
	return cmd
}

func readOwnPolicy(stdin io.Reader, path string) (endpoint.Policy, error) {
	text, err := readLimited(stdin, path)
	if err != nil {
		return "", err
	}
	own, err := policy.ParseOwn(text)
	if faults, ok := errors.AsType[*policy.Error](err); ok {
		return "", &specapi.Error{Code: specapi.InvalidArgument, Details: faults.Lines()}
	}
	text, err = json.Marshal(own.Spec)
	return endpoint.Policy(text), err
}

func (p *Program) policyShow() *cobra.Command {
	form := output("yaml")
	cmd := asking(&cobra.Command{
		Use: "show NAME", Short: "print an endpoint's own policy", Args: cobra.ExactArgs(1),
		Long: "Show prints the policy in a form that set takes again.\n" + exitHelp,
	}, func(cmd *cobra.Command, c *client.Client, args []string) error {
		gen, err := generationOf(cmd.Context(), c, args[0])
		if err != nil {
			return err
		}
		own, err := c.EndpointPolicy(cmd.Context(), gen)
		if err != nil {
			return err
		}
		if form == "table" {
			form = "yaml"
		}
		return p.print(form, own, nil)
	})
	cmd.Flags().VarP(&form, "output", "o", "form of the output")
	return cmd
}

func (p *Program) policyRemove() *cobra.Command {
	return asking(&cobra.Command{
		Use: "remove NAME", Short: "remove an endpoint's own policy", Args: cobra.ExactArgs(1),
		Long: "Remove leaves only the documents that apply to the endpoint. Without any, it is open.\n" + exitHelp,
	}, func(cmd *cobra.Command, c *client.Client, args []string) error {
		gen, err := generationOf(cmd.Context(), c, args[0])
		if err != nil {
			return err
		}
		out, err := c.RemoveEndpointPolicy(cmd.Context(), gen)
		return p.changed(args[0], out, err)
	})
}

// generationOf is like find, but does not fetch the records of all endpoints.
func generationOf(ctx context.Context, c *client.Client, name string) (endpoint.Generation, error) {
	list, err := c.FindEndpoints(ctx, name)
	if err != nil {
		return endpoint.Generation{}, err
	}
	ep, err := findIn(list, name)
	return ep.Generation, err
}
