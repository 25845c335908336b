package containers

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/containers/wanted"
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/quote"
	"mknet/spec/api"
	"mknet/spec/textfile"
)

// readListFile reads only what all users may read, because no engine tells which user makes a network.
func readListFile(path string) (allowlist.Set, error) {
	file, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if errors.Is(err, unix.ELOOP) {
		return allowlist.Set{}, errors.New("is a symbolic link, so name its target")
	} else if err != nil {
		return allowlist.Set{}, err
	}
	defer file.Close()
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() || info.Mode()&unix.S_IROTH == 0 {
		return allowlist.Set{}, errors.New("must be a regular file that all users may read (chmod a+r)")
	}
	text, err := io.ReadAll(io.LimitReader(file, textfile.MaxBytes+1))
	if err != nil || allowlist.IsEmpty(text) {
		return allowlist.Set{}, err
	}
	var in lists.Input
	if err := in.AddFile(allowlist.Options{Host: true}, path, text); err != nil {
		return allowlist.Set{}, err
	}
	if in.Policy != nil {
		return allowlist.Set{}, errors.New("has a policy, but a network takes only a list")
	}
	return in.Entries, nil
}

// takeListFile gives a new network the entries of its file.
func takeListFile(n *wanted.Network) error {
	if n.ListFile == "" {
		return nil
	}
	for _, key := range []string{wanted.OptionAllow, wanted.OptionPrivate, wanted.OptionDeny} {
		if _, given := n.Options[key]; given {
			return fmt.Errorf("does not go with the option %s, so move those entries into the file", key)
		}
	}
	entries, err := readListFile(n.ListFile)
	switch {
	case errors.Is(err, fs.ErrNotExist) && lists.AllowsAll(wanted.ModeOf(n.Options)):
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return errors.New("the file is missing: write it, or add learn=true")
	case err != nil:
		return err
	}
	n.Options[wanted.OptionAllow] = strings.Join(entries.Words(), ", ")
	delete(n.Options, wanted.OptionLearn) // the file has what the network has learned
	return nil
}

// noteFileConflict warns if a network's file has other entries than each of these states of the network. Then a user
// may have edited the file, so no command may rewrite it.
func noteFileConflict(reply *api.List, states ...wanted.NamedNetwork) {
	if reply.File == "" {
		return
	}
	entries, err := readListFile(reply.File)
	agrees := func(n wanted.NamedNetwork) bool {
		l, _ := n.List()
		return err == nil && entries.Beyond(l.Held()).IsZero() && l.Held().Beyond(entries).IsZero()
	}
	if errors.Is(err, fs.ErrNotExist) || slices.ContainsFunc(states, agrees) {
		return
	}
	reply.FileDiffers = true
	reply.Warnings = append(reply.Warnings, fmt.Sprintf(
		"%[1]s differs from this list, and the next `compose up` after `down` takes the file\n"+
			"To apply the file: mknetd policy set --network %[2]s -f %[1]s\n"+
			"To replace the file: mknetd policy show --network %[2]s > %[1]s",
		quote.Word(reply.File), quote.Word(states[0].Name)))
}
