package run

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"mknet/mknetd/internal/policy/allowlist"
	"mknet/mknetd/internal/quote"
	"mknet/mknetd/internal/run/listfile"
	"mknet/mknetd/internal/subcmd"
	"mknet/spec/policy"
	"mknet/spec/textfile"
)

// addFiles reads the files of -f and --learn-into.
func (s *jobPolicy) addFiles(o allowlist.Options, open opener, f policyFlags) error {
	for _, path := range f.paths {
		learnsInto := f.learnInto != "" && filepath.Clean(path) == filepath.Clean(f.learnInto) // so it may be missing
		if path == "" || learnsInto {
			continue
		}
		file, err := open(path, os.O_RDONLY)
		if err != nil {
			return err
		}
		text, err := subcmd.ReadLimited(file)
		if err := errors.Join(err, file.Close()); err != nil {
			return err
		}
		if err := s.addFile(o, text); err != nil {
			return fmt.Errorf("%s: %w", quote.Visible(path), err)
		}
	}
	s.fileSpec = s.Spec
	s.filePorts = slices.Clone(s.HostPorts)
	if f.learnInto == "" {
		return nil
	}
	file, err := open(f.learnInto, listfile.OpenFlag)
	if err != nil {
		return fmt.Errorf("--learn-into: %w", err)
	}
	s.learnInto = &listfile.File{File: file, Path: f.learnInto}
	text, err := s.learnInto.Text()
	if err != nil {
		return fmt.Errorf("--learn-into %s: %w", quote.Visible(f.learnInto), err)
	}
	if err := s.Parse(o, text); err != nil {
		return fmt.Errorf("--learn-into %s: %w", quote.Visible(f.learnInto), err)
	}
	return nil
}

func (s *jobPolicy) addFile(o allowlist.Options, text []byte) error {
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
	earlier := s.Spec.EgressDefault
	more := own.Spec
	if earlier != "" && more.EgressDefault != "" && earlier != more.EgressDefault {
		return fmt.Errorf("egressDefault is %s, but %s in an earlier file", more.EgressDefault, earlier)
	}
	s.Spec = policy.SecurityGroupSpec{
		Ingress:       append(s.Spec.Ingress, more.Ingress...),
		Egress:        append(s.Spec.Egress, more.Egress...),
		EgressDefault: cmp.Or(earlier, more.EgressDefault),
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
