package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"mknet/internal/text/quote"
	"mknet/internal/text/textfile"
	"mknet/mknetd/internal/commands/subcmd"
	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/policy/localports"
	"mknet/mknetd/internal/records/published"
	"mknet/spec/allowlist"
	specapi "mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// readFiles returns the text of each -f.
func (l *listCommand) readFiles(cmd *cobra.Command) (files [][]byte, _ error) {
	if l.action == specapi.ListSet && len(l.paths) != 1 {
		return nil, errors.New("name one file with the policy: mknetd policy set NAME -f FILE")
	}
	for _, path := range l.paths {
		text, err := readLimited(cmd.InOrStdin(), path)
		if err != nil {
			return nil, err
		}
		files = append(files, text)
	}
	return files, nil
}

// read returns the sum of some words, the files and the flags. It prints their warnings.
func (l *listCommand) read(cmd *cobra.Command, words []string, files [][]byte) (in lists.Input, _ error) {
	if err := subcmd.CheckNoFile(words); err != nil && l.action == specapi.ListAllow {
		return in, fmt.Errorf("%w, or use -f", err)
	}
	if err := errors.Join(in.Add(l.options, words...), in.Add(allowlist.Options{Deny: true}, l.denials...)); err != nil {
		return in, err
	}
	for i, path := range l.paths {
		if err := l.addFile(cmd, &in, path, files[i]); err != nil {
			return in, err
		}
	}
	needsEntries := l.action == specapi.ListAllow || l.action == specapi.ListRevoke
	if needsEntries && in.Entries.IsZero() && len(l.publish) == 0 {
		return in, fmt.Errorf("name what to %s: mknetd policy %[1]s NAME example.org", cmd.Name())
	}
	_, errJob := localports.Parse(specapi.LocalPorts{Published: l.publish})
	_, errChild := published.ParseFlags(l.publish)
	if errJob != nil && errChild != nil {
		return in, errChild
	}
	if l.action == specapi.ListSet {
		l.Warn(in.ModeWarnings(files[0])...)
	}
	if l.action != specapi.ListRevoke {
		l.Warn(in.Warnings...)
	}
	return in, nil
}

func (l *listCommand) addFile(cmd *cobra.Command, in *lists.Input, path string, text []byte) error {
	sets := l.action == specapi.ListSet
	if sets && allowlist.IsEmptyList(text, forNetwork(cmd)) {
		return nil
	}
	name := quote.Line(path)
	err := in.AddFile(l.options, name, text)
	_, hasFaultyPolicy := errors.AsType[*policy.Error](err)
	isPolicy := hasFaultyPolicy || (in.Policy != nil && (!sets || !in.OnlyDenies()))
	isNoList := isPolicy || allowlist.IsEmpty(text)
	switch {
	case sets && !forNetwork(cmd):
		return l.refuseFile(path, err)
	case isNoList && forNetwork(cmd):
		return fmt.Errorf("%s has no list of names, and a network takes no policy", name)
	case isNoList:
		return fmt.Errorf("%s has no list of names; for a policy, use mknetd policy set", name)
	case err != nil:
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// refuseFile reports the fault of a policy's file, if there is one, as mknetd would.
func (l *listCommand) refuseFile(path string, fault error) error {
	if fault == nil {
		return nil
	}
	details := []string{fault.Error()}
	if faults, ok := errors.AsType[*policy.Error](fault); ok {
		details = faults.Lines()
	}
	return l.changed(path, specapi.PolicyChange{}, &specapi.Error{Code: specapi.InvalidArgument, Details: details})
}

// splitReplicas returns the parts of a file from showReplicas by their labels, or nil for any other file.
func splitReplicas(file []byte) map[string][]byte {
	text := textfile.Decode(file)
	var replicas []replicaPolicy
	if rest, isYAML := strings.CutPrefix(text, replicaMark); isYAML {
		for document := range strings.SplitSeq(rest, "\n"+replicaMark) {
			label, body, _ := strings.Cut(document, "\n")
			replicas = append(replicas, replicaPolicy{label, endpoint.Policy(body)})
		}
	} else if json.Unmarshal([]byte(text), &replicas) != nil {
		return nil
	}
	byLabel := map[string][]byte{}
	for _, r := range replicas {
		if _, twice := byLabel[r.Endpoint]; twice || !strings.Contains(r.Endpoint, "@") {
			return nil
		}
		byLabel[r.Endpoint] = []byte(r.Policy)
	}
	return byLabel
}
