package lists

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"mknet/internal/text/lazyre"
	"mknet/internal/text/textfile"
	"mknet/spec/allowlist"
	"mknet/spec/policy"
)

// Input collects the entries and files of one command line.
type Input struct {
	Entries  allowlist.Set
	Policy   *Document
	Warnings []string

	otherSites bool // Warnings has that one
}

// ErrEmpty is the error for a file with only comments.
var ErrEmpty = errors.New("has no entry and no policy")

// Add adds the entries of some texts.
func (in *Input) Add(o allowlist.Options, texts ...string) error {
	_, err := in.add(o, texts)
	return err
}

func (in *Input) add(o allowlist.Options, texts []string) (allowlist.List, error) {
	list, err := allowlist.Parse(o, texts...)
	if err != nil {
		return list, err
	}
	in.Entries = in.Entries.Plus(list.Set)
	in.Warnings = append(in.Warnings, list.Warnings...)
	if !in.otherSites && list.OtherSites != "" {
		in.otherSites = true
		in.Warnings = append(in.Warnings, list.OtherSites)
	}
	return list, allowlist.CheckHostPorts(in.Entries.HostPorts)
}

// AddFile adds a list, a policy, or a policy with entries behind it. Its faults have the file's lines.
func (in *Input) AddFile(o allowlist.Options, name string, file []byte) error {
	if allowlist.IsEmptyList(file, false) {
		return nil
	}
	if allowlist.IsEmpty(file) {
		return ErrEmpty
	}
	if isDescribed(file) {
		return in.addDescribed(o, file)
	}
	if string(bytes.TrimSpace(file)) == "null" {
		return errors.New("has only null, which jq prints for a missing key")
	}
	document := ""
	entries := string(file)
	if !allowlist.IsList(file) {
		document, entries = cutEntries(file)
	}
	if document != "" {
		if err := in.addPolicy(document); err != nil {
			return err
		}
	}
	list, err := in.add(o, []string{entries})
	if err == nil && list.Cleaned {
		in.Warnings = append(in.Warnings, fmt.Sprintf("%s has more than entries and '#' comments. It was read as: %s",
			name, strings.Join(list.Words(), ", ")))
	}
	return err
}

func (in *Input) addPolicy(document string) error {
	part, err := readNewPolicy([]byte(document))
	if err != nil {
		return err
	}
	return in.addPart(part)
}

func (in *Input) addPart(p Part) error {
	earlier := in.Policy.Spec().EgressDefault
	if later := p.Policy.Spec().EgressDefault; earlier != "" && later != "" && earlier != later {
		return fmt.Errorf("egressDefault is %s, but %s in an earlier file", later, earlier)
	}
	in.Entries = in.Entries.Plus(p.Entries)
	in.Policy = in.Policy.plus(p.Policy)
	return nil
}

// OnlyDenies reports whether the input is a policy with only the key deny.
func (in *Input) OnlyDenies() bool { return Part{Entries: in.Entries, Policy: in.Policy}.OnlyDenies() }

// policyLine matches a line that is indented, continues a list of rules, has a brace or a key, or may
// be a key that lacks its colon.
var policyLine = lazyre.New(`^-?\s|[{}]|:(\s|$)|^[^.:!]*$`)

// cutEntries separates a policy from the entries behind it. They keep their line numbers.
func cutEntries(file []byte) (document, entries string) {
	if _, err := policy.ParseOwn(file); err == nil || json.Valid(file) {
		return textfile.Decode(file), ""
	}
	lines := strings.SplitAfter(textfile.Decode(file), "\n")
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
	document = strings.Join(lines[:first], "")
	if allowlist.IsEmpty([]byte(document)) { // the fault of the whole file says more
		return strings.Join(lines, ""), ""
	}
	return document, strings.Repeat("\n", first) + strings.Join(lines[first:], "")
}
