package run

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"mknet/internal/text/quote"
	"mknet/mknetd/internal/commands/run/listfile"
	"mknet/mknetd/internal/commands/subcmd"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/policy"
)

// policyFlags say what a workload may reach.
type policyFlags struct {
	allow, deny, paths []string
	private, audit     bool
	learn              bool // the policy takes standard output
	learnInto          string
}

func (f *policyFlags) register(flags *pflag.FlagSet) {
	flags.StringArrayVar(&f.allow, "allow", nil, "allow the entries of this `LIST`; repeatable")
	flags.BoolVar(&f.private, "private", false, subcmd.PrivateHelp)
	flags.StringArrayVarP(&f.paths, "filename", "f", nil,
		"read a LIST, or a policy as for policy set, from this `FILE`; repeatable")
	flags.BoolVar(&f.learn, "learn", false,
		"allow every site, and print the policy that the job needed; the job's output goes to stderr")
	flags.StringVar(&f.learnInto, "learn-into", "",
		"allow every site, and add the entries that the job needed to the list in this `FILE`")
	flags.BoolVar(&f.audit, "audit", false, "allow every site, and list what would have been denied")
	flags.StringArrayVar(&f.deny, "deny", nil,
		"always deny the entries of this `LIST`, and omit them from the summary, learning and --fail-on-denial")
}

// listFiles returns the files that decide what a later run may reach.
func (f policyFlags) listFiles() []string {
	// Scripts pass -f "$POLICY" with an empty variable.
	files := append(slices.Clone(f.paths), f.learnInto)
	return slices.DeleteFunc(files, func(path string) bool { return path == "" })
}

// opensNothing reports whether no flag allows a connection.
func (f policyFlags) opensNothing() bool {
	return len(f.allow) == 0 && len(f.listFiles()) == 0 && !f.learn && !f.audit
}

// jobPolicy is the sum of all lists and files.
type jobPolicy struct {
	lists.Input
	list   lists.List   // for mknetd
	rights lists.Rights // without the effects of /etc/hosts

	learnInto   *listfile.File           // nil without --learn-into
	fileSpec    policy.SecurityGroupSpec // the rules of -f, which a learned policy includes
	filePorts   []uint16                 // the ports of localhost in these files
	fileDenials allowlist.Denials        // and their denials
	private     bool                     // --private
}

func (f policyFlags) learns() bool { return f.learn || f.learnInto != "" }

func (f policyFlags) check() error {
	switch {
	case slices.Contains(f.paths, "-"):
		return errors.New("-f -: standard input is the command's, so name a file")
	case strings.HasPrefix(f.learnInto, "-"), standardStream(f.learnInto) != nil:
		return fmt.Errorf("--learn-into %s: name a file", quote.Line(f.learnInto))
	case f.learn && f.learnInto != "":
		return errors.New("--learn prints a policy, and --learn-into adds to a list: choose one")
	case f.audit && f.learns():
		return errors.New("--audit does not go with --learn or --learn-into, which allow all too")
	}
	return nil
}

// addUp sums up the flags and their files. If open is nil, it leaves out the files.
func (f policyFlags) addUp(open opener) (sum jobPolicy, err error) {
	o := allowlist.Options{Private: f.private, Host: true}
	if err := f.check(); err != nil {
		return sum, err
	}
	sum.private = f.private
	err = sum.Add(allowlist.Options{Deny: true}, f.deny...)
	if err := cmp.Or(err, subcmd.CheckNoFile(f.deny)); err != nil {
		return sum, fmt.Errorf("--deny %w", err)
	}
	if err := subcmd.CheckNoFile(f.allow); err != nil { // only a warning: a file may have the name of a site
		sum.Warnings = append(sum.Warnings, fmt.Sprint("--allow ", err, ", or use -f"))
	}
	if open != nil {
		if err := sum.addFiles(o, open, f); err != nil {
			return sum, err
		}
	}
	if err := sum.Add(o, f.allow...); err != nil {
		return sum, fmt.Errorf("--allow %w", err)
	}
	return sum, nil
}

// read returns the job's list.
func (f policyFlags) read(open opener, published []string) (jobPolicy, error) {
	sum, err := f.addUp(open)
	if err != nil {
		return sum, err
	}
	start := lists.Part{Entries: sum.Entries, Policy: sum.Policy}
	if len(published) > 0 {
		start.Published = published
	}
	switch {
	case f.learns():
		start.Mode = api.ListLearn
	case f.audit:
		start.Mode = api.ListAudit
	case sum.Policy.Spec().EgressDefault == "":
		start.Mode = api.ListEnforce
	}
	if start.Policy != nil { // mknetd applies /etc/hosts only to entries, and keeps a policy as it is
		hosts, _ := os.ReadFile("/etc/hosts") // a host needs none
		rules, warnings := allowlist.WithHosts(start.Policy.Egress, allowlist.NewHosts(string(hosts)), nil)
		start.Policy.Egress = rules
		sum.Warnings = append(sum.Warnings, warnings...)
	}
	sum.list = lists.List{Part: start}
	sum.rights = lists.Compile(sum.list, lists.HostEnv{})
	sum.Warnings = append(sum.Warnings, lists.StayClosed(sum.Entries, sum.rights.Denials)...)
	return sum, nil
}
