package cli

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"mknet/mknetd/internal/flows/report"
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/mknetd/internal/policy/denylist"
	"mknet/mknetd/internal/policy/listfile"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/spec/textfile"
)

// policyFlags say what the command of `mknetd run` may reach.
type policyFlags struct {
	allow, deny, paths []string
	private, audit     bool
	learn              bool // the policy takes standard output
	learnInto          string
}

func (f *policyFlags) register(flags *pflag.FlagSet) {
	flags.StringArrayVar(&f.allow, "allow", nil, "allow the entries of this `LIST`; may be given again")
	flags.BoolVar(&f.private, "private", false, privateHelp)
	flags.StringArrayVarP(&f.paths, "filename", "f", nil, "allow what this `FILE` has: a LIST, or a policy as for policy set; may be given again")
	flags.BoolVar(&f.learn, "learn", false, "allow all, and print the policy that the command needed; its own output goes to standard error")
	flags.StringVar(&f.learnInto, "learn-into", "",
		"allow all, and add what the command needed to the list in this `FILE`")
	flags.BoolVar(&f.audit, "audit", false, "only warn: allow all, and list what would have been denied")
	flags.StringArrayVar(&f.deny, "deny", nil,
		"keep the entries of this `LIST` closed, and leave them out of the summary, learning and --fail-on-denial")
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

// runPolicy is the sum of all lists and files.
type runPolicy struct {
	allowlist.Sum
	deny     denylist.List
	learning report.Learning
}

// job returns all that a report needs to know before the command starts.
func (s runPolicy) job(name string, dns endpoint.DNS) report.Job {
	return report.Job{
		Name:     name,
		Spec:     s.Spec,
		Deny:     s.deny,
		Learning: s.learning,
		Search:   append(slices.Clone(dns.Search), dns.Domain),
	}
}

// opener opens a file that the user has named, with a flag of os.OpenFile.
type opener func(path string, flag int) (*os.File, error)

func (f policyFlags) learns() bool { return f.learn || f.learnInto != "" }

func (f policyFlags) check() error {
	switch {
	case slices.Contains(f.paths, "-"):
		return errors.New("-f -: standard input is the command's, so name a file")
	case strings.HasPrefix(f.learnInto, "-"), standardStream(f.learnInto) != nil:
		return fmt.Errorf("--learn-into %s: name a file", visible(f.learnInto))
	case f.learn && f.learnInto != "":
		return errors.New("--learn prints a policy, and --learn-into adds to a list: choose one")
	case f.audit && f.learns():
		return errors.New("--audit does not go with --learn or --learn-into, which allow all too")
	}
	return nil
}

// policy adds up the flags and their files. Without open, it only checks the flags.
func (f policyFlags) policy(open opener) (sum runPolicy, err error) {
	o := allowlist.Options{Private: f.private, Host: true}
	if err := f.check(); err != nil {
		return sum, err
	}
	sum.deny, err = denylist.Parse(f.deny...)
	if err := cmp.Or(err, checkNoFile(f.deny)); err != nil {
		return sum, fmt.Errorf("--deny %w", err)
	}
	if err := checkNoFile(f.allow); err != nil { // released scripts keep running
		sum.Warnings = append(sum.Warnings, fmt.Sprint("--allow ", err, ", or use -f"))
	}
	if open != nil {
		if err := sum.addFiles(o, open, f); err != nil {
			return sum, err
		}
	}
	if err := sum.Parse(o, f.allow...); err != nil {
		return sum, fmt.Errorf("--allow %w", err)
	}
	if open == nil {
		return sum, nil
	}
	sum.Spec.EgressDefault = cmp.Or(sum.Spec.EgressDefault, policy.Reject)
	if f.audit || f.learns() {
		sum.Spec.EgressDefault = policy.Audit
	}
	if f.learns() {
		sum.learning.Learns = true
		sum.Spec = sum.Spec.Allowing(allowlist.EveryName())
	}
	sum.Spec, err = sum.deny.CloseNames(sum.Spec)
	if err != nil {
		return sum, fmt.Errorf("--deny %w", err)
	}
	hosts, _ := os.ReadFile("/etc/hosts") // a host needs none
	spec, warnings := allowlist.WithHosts(sum.Spec, string(hosts))
	sum.Spec = spec
	sum.Warnings = append(sum.Warnings, warnings...)
	if err := cmp.Or(sum.deny.CheckServices(spec), sum.deny.CheckHostPorts(sum.HostPorts)); err != nil {
		return sum, fmt.Errorf("--deny %w", err)
	}
	if f.audit {
		sum.Spec = allowlist.WithLookups(sum.Spec, string(hosts))
	}
	return sum, nil
}

// addFiles reads the files of -f and --learn-into.
func (s *runPolicy) addFiles(o allowlist.Options, open opener, f policyFlags) error {
	for _, path := range f.paths {
		learnsInto := f.learnInto != "" && filepath.Clean(path) == filepath.Clean(f.learnInto) // so it may be missing
		if path == "" || learnsInto {
			continue
		}
		file, err := open(path, os.O_RDONLY)
		if err != nil {
			return err
		}
		text, err := readLimited(file, "-")
		if err := errors.Join(err, file.Close()); err != nil {
			return err
		}
		if err := s.addFile(o, text); err != nil {
			return fmt.Errorf("%s: %w", visible(path), err)
		}
	}
	s.learning.Filed = s.Spec
	s.learning.FiledPorts = slices.Clone(s.HostPorts)
	if f.learnInto == "" {
		return nil
	}
	file, err := open(f.learnInto, listfile.OpenFlag)
	if err != nil {
		return fmt.Errorf("--learn-into: %w", err)
	}
	s.learning.LearnInto = &listfile.File{File: file, Path: f.learnInto}
	text, err := s.learning.LearnInto.Text()
	if err == nil {
		err = s.Parse(o, text)
	}
	if err != nil {
		return fmt.Errorf("--learn-into %s: %w", visible(f.learnInto), err)
	}
	return nil
}

func (s *runPolicy) addFile(o allowlist.Options, text []byte) error {
	if allowlist.IsList(text) {
		return s.Parse(o, string(text))
	}
	if allowlist.IsEmpty(text) {
		return errors.New("has no entry and no policy; to allow nothing, leave out -f")
	}
	own, err := policy.ParseOwn(text)
	if err != nil {
		document, entries := cutEntries(textfile.Decode(text))
		if entries == "" || allowlist.IsEmpty([]byte(document)) {
			return err
		}
		if err := s.addFile(o, []byte(document)); err != nil {
			return err
		}
		return s.Parse(o, entries)
	}
	earlier, more := s.Spec.EgressDefault, own.Spec
	if earlier != "" && more.EgressDefault != "" && earlier != more.EgressDefault {
		return fmt.Errorf("egressDefault is %s, but %s in an earlier file", more.EgressDefault, earlier)
	}
	s.Spec = policy.SecurityGroupSpec{
		Ingress: append(s.Spec.Ingress, more.Ingress...), Egress: append(s.Spec.Egress, more.Egress...), EgressDefault: cmp.Or(earlier, more.EgressDefault),
	}
	return nil
}

// policyLine matches a line that is indented, continues a list of rules, has a brace or a key, or may
// be a key that lacks its colon.
var policyLine = regexp.MustCompile(`^-?\s|[{}]|:(\s|$)|^[^.:]*$`)

// cutEntries separates a policy from entries that a user has appended to it. They keep their line numbers.
func cutEntries(text string) (document, entries string) {
	lines := strings.SplitAfter(text, "\n")
	first := len(lines)
	for i, line := range slices.Backward(lines) {
		if allowlist.IsEmpty([]byte(line)) {
			continue
		}
		words, _, _ := strings.Cut(line, "#")
		if policyLine.MatchString(words) {
			break
		}
		first = i
	}
	if first == len(lines) {
		return text, ""
	}
	return strings.Join(lines[:first], ""), strings.Repeat("\n", first) + strings.Join(lines[first:], "")
}
