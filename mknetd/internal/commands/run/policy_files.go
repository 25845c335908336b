package run

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"mknet/internal/text/quote"
	"mknet/mknetd/internal/commands/run/listfile"
	"mknet/mknetd/internal/commands/subcmd"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/allowlist"
)

// addFiles reads the files of -f and --learn-into.
func (s *jobPolicy) addFiles(o allowlist.Options, open opener, f policyFlags) error {
	ofFlags := s.Entries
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
		err = s.AddFile(o, quote.Line(path), text)
		if errors.Is(err, lists.ErrEmpty) {
			err = fmt.Errorf("%w; to allow nothing, leave out -f", err)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", quote.Line(path), err)
		}
	}
	s.fileSpec = s.Policy.Spec().Allowing(s.Entries.Rules...)
	s.fileDenials = s.Entries.Beyond(ofFlags).Denials
	s.filePorts = s.Entries.HostPorts
	if f.learnInto == "" {
		return nil
	}
	file, err := open(f.learnInto, listfile.OpenFlag)
	if err != nil {
		return fmt.Errorf("--learn-into: %w", err)
	}
	s.learnInto = &listfile.File{File: file, Path: f.learnInto, Private: f.private}
	text, err := s.learnInto.Text()
	if err == nil && !allowlist.IsEmpty([]byte(text)) {
		err = s.AddFile(o, quote.Line(f.learnInto), []byte(text))
	}
	if err != nil {
		return fmt.Errorf("--learn-into %s: %w", quote.Line(f.learnInto), err)
	}
	return nil
}
