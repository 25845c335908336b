// Package networkfile reads the file that a network's option list names, and compares it with the network.
// mknetd never applies a changed file by itself, because a container may have the project mounted.
package networkfile

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/internal/text/quote"
	"mknet/internal/text/textfile"
	"mknet/mknetd/internal/optional/containers/wanted"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/allowlist"
)

// Read returns the entries of a file. It reads only what all users may read, because no engine tells which user
// makes a network.
func Read(path string) (allowlist.Set, error) {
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

// Compare returns an error that says how a file differs from a list, if it does.
func Compare(path string, held allowlist.Set) error {
	entries, err := Read(path)
	if err != nil {
		return err
	}
	var parts []string
	if words := held.Beyond(entries).Words(); len(words) > 0 {
		parts = append(parts, "only the network has "+quote.First(shownWords, words))
	}
	if words := entries.Beyond(held).Words(); len(words) > 0 {
		parts = append(parts, "only the file has "+quote.First(shownWords, words))
	}
	if len(parts) == 0 {
		return nil
	}
	return errors.New(strings.Join(parts, "; "))
}

const shownWords = 5

// Drift describes a file that differs from its network.
type Drift struct {
	What           string
	Apply, Replace string // the commands that give the file to the network, and the network's list to the file
	Missing        bool
}

// Advice returns the commands that help, each on a line.
func (d Drift) Advice() string {
	if d.Missing {
		return "To write the file: " + d.Replace
	}
	return "To apply the file: " + d.Apply + "\nTo replace the file: " + d.Replace
}

// Check returns nil if a network has no file, or if both agree. A network that learns or audits needs no file yet.
func Check(n wanted.NamedNetwork) *Drift {
	if n.Net.ListFile == "" {
		return nil
	}
	l, _ := n.List() // the network's creation has logged the warnings
	err := Compare(n.Net.ListFile, l.Held())
	missing := errors.Is(err, fs.ErrNotExist)
	if err == nil || (missing && lists.AllowsAll(l.ActiveMode())) {
		return nil
	}
	file := quote.Word(n.Net.ListFile)
	network := quote.Word(cmp.Or(n.Name, n.Attached))
	return &Drift{
		What:    fmt.Sprintf("%s differs from the list of the network %s: %s", file, network, quote.Line(err.Error())),
		Apply:   "mknetd policy set --network " + network + " -f " + file + revokeCommand(network, n.Net.ListFile, l.Held()),
		Replace: "mknetd policy show --network " + network + " > " + file,
		Missing: missing,
	}
}

// revokeCommand returns the further command for the denials that a file lacks, because set keeps them.
func revokeCommand(network, path string, held allowlist.Set) string {
	entries, err := Read(path)
	kept := held.Beyond(entries).Denials.Entries()
	if err != nil || len(kept) == 0 {
		return ""
	}
	return fmt.Sprintf(" && mknetd policy revoke --network %s --deny %s", network, quote.Word(strings.Join(kept, ",")))
}
