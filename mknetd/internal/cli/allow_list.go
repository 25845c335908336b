package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	nodepolicy "mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/mknetd/internal/policy/jobports"
	"mknet/mknetd/internal/policy/policydir"
	"mknet/mknetd/internal/quote"
	specapi "mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// listFlags are the common flags of `policy allow` and `policy revoke`.
type listFlags struct {
	options        allowlist.Options
	paths, publish []string
	mayBeEmpty     bool
}

func (f *listFlags) register(flags *pflag.FlagSet, publishHelp string) {
	flags.StringArrayVarP(&f.paths, "filename", "f", nil,
		"read a LIST from this `FILE`, or - for standard input; may be given again")
	flags.StringSliceVarP(&f.publish, "publish", "p", nil, publishHelp)
}

// listChange has the entries to allow or to revoke.
type listChange struct {
	rules    []policy.GroupEgress
	ports    specapi.LocalPorts
	warnings []string
}

// read returns the sum of some words and the flags.
func (f listFlags) read(cmd *cobra.Command, words []string) (change listChange, _ error) {
	var sum allowlist.Sum
	if err := sum.Parse(f.options, words...); err != nil {
		return change, err
	}
	for _, path := range f.paths {
		text, err := readLimited(cmd.InOrStdin(), path)
		if err != nil {
			return change, err
		}
		if f.mayBeEmpty && allowlist.IsEmpty(text) && len(text) > 0 { // a failed command in a pipe prints nothing
			continue
		}
		if !allowlist.IsList(text) && forNetwork(cmd) {
			return change, fmt.Errorf("%s has no list of names, and a network takes no policy", quote.Visible(path))
		}
		if !allowlist.IsList(text) {
			return change, fmt.Errorf("%s has no list of names; for a policy, use mknetd policy set", quote.Visible(path))
		}
		if err := sum.Parse(f.options, string(text)); err != nil {
			return change, fmt.Errorf("%s: %w", quote.Visible(path), err)
		}
	}
	change = listChange{
		rules:    sum.Spec.Egress,
		ports:    specapi.LocalPorts{Localhost: sum.HostPorts, Published: f.publish},
		warnings: sum.Warnings,
	}
	if len(change.rules) == 0 && !change.hasPorts() && !f.mayBeEmpty {
		return change, fmt.Errorf("name what to %s: mknetd policy %[1]s NAME example.org", cmd.Name())
	}
	_, err := jobports.Parse(change.ports)
	return change, err
}

func (l listChange) hasPorts() bool { return !jobports.IsEmpty(l.ports) }

// allRules also has a rule for each port of localhost. Such a rule opens nothing.
func (l listChange) allRules() []policy.GroupEgress {
	rules := slices.Clone(l.rules)
	for _, port := range l.ports.Localhost {
		rules = append(rules, policy.GroupEgress{
			To:       []policy.Peer{{Domain: "localhost"}},
			Protocol: policy.TCP,
			Ports:    []policy.PortRange{{From: port, To: port}},
		})
	}
	return rules
}

// isJob is true for an endpoint of `mknetd run` or `mknetd child run`.
func isJob(ep endpoint.Endpoint) bool {
	return ep.Network == nodepolicy.RunNetwork || ep.Network == nodepolicy.ChildNetwork
}

func errNoJob(ep endpoint.Endpoint) error {
	return fmt.Errorf("localhost:PORT and -p work only for a job of mknetd run or child run, and %s is none", wholeName(ep))
}

// ownSpec returns an empty spec if the endpoint has no policy of its own.
func ownSpec(ep endpoint.Endpoint) (policy.SecurityGroupSpec, error) {
	own, err := policy.ParseOwn([]byte(cmp.Or(ep.Policy, "{}")))
	if err != nil {
		return policy.SecurityGroupSpec{}, err
	}
	return own.Spec, nil
}

// withHostsFile gives names the addresses of /etc/hosts, as the start of a job does.
func withHostsFile(rules []policy.GroupEgress) (_ []policy.GroupEgress, warnings []string) {
	hosts, _ := os.ReadFile("/etc/hosts") // a host needs none
	spec, warnings := allowlist.WithHosts(policy.SecurityGroupSpec{Egress: rules}, string(hosts))
	return spec.Egress, warnings
}

// policyCall is a method of the client that changes an endpoint's own policy.
type policyCall func(context.Context, endpoint.Generation, endpoint.Policy) (specapi.PolicyChange, error)

// sendRules makes the call, unless there are no rules.
func sendRules(
	ctx context.Context, call policyCall, ep endpoint.Endpoint, rules []policy.GroupEgress,
) (specapi.PolicyChange, error) {
	if len(rules) == 0 {
		return specapi.PolicyChange{Results: ownResult(ep, policydir.Unchanged)}, nil
	}
	text, err := json.Marshal(policy.SecurityGroupSpec{Egress: rules})
	if err != nil {
		return specapi.PolicyChange{}, err
	}
	return call(ctx, ep.Generation, endpoint.Policy(text))
}

func ownResult(ep endpoint.Endpoint, action string) []specapi.PolicyResult {
	name := specapi.PolicyName{Kind: string(policy.OwnKey.Kind), Name: ep.PodName()}
	return []specapi.PolicyResult{{PolicyName: name, Action: action}}
}
