package lists

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"mknet/internal/lazyre"
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/spec/policy"
	"mknet/spec/textfile"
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
	document, denials := cutDenials(document)
	if err := in.Add(allowlist.Options{Deny: true}, denials...); err != nil {
		return fmt.Errorf("deny: %w", err)
	}
	own, err := policy.ParseOwn([]byte(document))
	if err != nil {
		return err
	}
	earlier := in.Policy.Spec().EgressDefault
	if later := own.Spec.EgressDefault; earlier != "" && later != "" && earlier != later {
		return fmt.Errorf("egressDefault is %s, but %s in an earlier file", later, earlier)
	}
	in.Policy = in.Policy.plus((*Document)(&own.Spec))
	return nil
}

// cutDenials takes the key deny out of a policy that `policy show` has printed.
func cutDenials(document string) (rest string, denials []string) {
	var keys map[string]json.RawMessage
	if json.Unmarshal([]byte(document), &keys) == nil && keys["deny"] != nil {
		denials = append(denials, string(keys["deny"]))
		delete(keys, "deny")
		text, _ := json.Marshal(keys) // the values are JSON already
		return string(text), denials
	}
	for _, line := range denyKey().FindAllStringSubmatch(document, -1) {
		denials = append(denials, line[1])
	}
	return denyKey().ReplaceAllString(document, ""), denials
}

var (
	// denyKey matches the line by which `policy show` adds denials to a policy, so that it stays YAML.
	denyKey = lazyre.New(`(?m)^deny: (\[.*\])\r?$`)
	// policyLine matches a line that is indented, continues a list of rules, has a brace or a key, or may
	// be a key that lacks its colon.
	policyLine = lazyre.New(`^-?\s|[{}]|:(\s|$)|^[^.:!]*$`)
)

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
