package cli

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/spf13/pflag"

	"mknet/mknetd/internal/flows/report"
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// policyFlags say what the command of `mknetd run` may reach.
type policyFlags struct {
	allow, paths   []string
	private, learn bool
}

func (f *policyFlags) register(flags *pflag.FlagSet) {
	flags.StringArrayVar(&f.allow, "allow", nil, "allow the entries of this `LIST`; may be given again")
	flags.BoolVar(&f.private, "private", false, privateHelp)
	flags.StringArrayVarP(&f.paths, "filename", "f", nil, "allow what this `FILE` has: a LIST, or a policy as for policy set; may be given again")
	flags.BoolVar(&f.learn, "learn", false, "allow all, and print the policy that the command needed; its own output goes to standard error")
}

// listFiles returns the files that decide what a later run may reach.
func (f policyFlags) listFiles() []string {
	// Scripts pass -f "$POLICY" with an empty variable.
	return slices.DeleteFunc(slices.Clone(f.paths), func(path string) bool { return path == "" })
}

// opensNothing reports whether no flag allows a connection.
func (f policyFlags) opensNothing() bool {
	return len(f.allow) == 0 && len(f.listFiles()) == 0 && !f.learn
}

// runPolicy is the sum of all lists and files.
type runPolicy struct {
	spec      policy.SecurityGroupSpec
	hostPorts []uint16
	warnings  []string
	learns    bool
}

// job returns all that a report needs to know before the command starts.
func (s runPolicy) job(name string, dns endpoint.DNS) report.Job {
	return report.Job{
		Name:   name,
		Spec:   s.spec,
		Learns: s.learns,
		Search: append(slices.Clone(dns.Search), dns.Domain),
	}
}

// opener opens a file that the user has named, with a flag of os.OpenFile.
type opener func(path string, flag int) (*os.File, error)

func (f policyFlags) policy(open opener) (sum runPolicy, _ error) {
	o := allowlist.Options{Private: f.private, Host: true}
	if slices.Contains(f.paths, "-") {
		return sum, errors.New("-f -: standard input is the command's, so name a file")
	}
	for _, path := range f.listFiles() {
		file, err := open(path, os.O_RDONLY)
		if err != nil {
			return sum, err
		}
		text, err := readLimited(file, "-")
		if err = errors.Join(err, file.Close()); err != nil {
			return sum, err
		}
		if err := sum.addFile(o, text); err != nil {
			return sum, fmt.Errorf("%s: %w", visible(path), err)
		}
	}
	if err := sum.addList(o, f.allow...); err != nil {
		return sum, fmt.Errorf("--allow %w", err)
	}
	sum.spec.EgressDefault = cmp.Or(sum.spec.EgressDefault, policy.Reject)
	sum.learns = f.learn
	if f.learn { // with this rule, the records have the server name of each connection
		sum.spec.EgressDefault = policy.Audit
		if err := sum.addList(o, "*/private"); err != nil {
			return sum, err
		}
	}
	hosts, _ := os.ReadFile("/etc/hosts") // a host needs none
	spec, warnings := allowlist.WithHosts(sum.spec, string(hosts))
	sum.spec, sum.warnings = spec, append(sum.warnings, warnings...)
	return sum, nil
}

func (s *runPolicy) addList(o allowlist.Options, texts ...string) error {
	list, err := allowlist.Parse(o, texts...)
	for _, port := range s.hostPorts {
		err = cmp.Or(err, list.OpenHost(policy.PortRange{From: port, To: port}))
	}
	s.spec, s.hostPorts, s.warnings = s.spec.Allowing(list.Rules...), list.HostPorts, append(s.warnings, list.Warnings...)
	return err
}

func (s *runPolicy) addFile(o allowlist.Options, text []byte) error {
	if allowlist.IsList(text) {
		return s.addList(o, string(text))
	}
	if allowlist.IsEmpty(text) {
		return errors.New("has no entry and no policy; to allow nothing, leave out -f")
	}
	own, err := policy.ParseOwn(text)
	if err != nil {
		return err
	}
	earlier, more := s.spec.EgressDefault, own.Spec
	if earlier != "" && more.EgressDefault != "" && earlier != more.EgressDefault {
		return fmt.Errorf("egressDefault is %s, but %s in an earlier file", more.EgressDefault, earlier)
	}
	s.spec = policy.SecurityGroupSpec{
		Ingress: append(s.spec.Ingress, more.Ingress...), Egress: append(s.spec.Egress, more.Egress...), EgressDefault: cmp.Or(earlier, more.EgressDefault),
	}
	return nil
}
