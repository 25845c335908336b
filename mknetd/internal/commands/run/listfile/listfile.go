// Package listfile writes entries into a user's file with a list. It writes in place, so the file keeps
// its owner and its links.
package listfile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/text/textfile"
	"mknet/spec/allowlist"
)

// OpenFlag is the flag of os.OpenFile for a File.
const OpenFlag = os.O_RDWR | os.O_CREATE | os.O_APPEND

// lockPatience is limited, because each reader of the file can hold its lock.
const lockPatience = 5 * time.Second

// File is an open list.
type File struct {
	*os.File
	Path string // as the user has written it

	Private bool // the user has agreed to names with private addresses
}

// Text returns the list, or an error if no entry could be added to it.
func (f File) Text() (string, error) {
	old, err := f.read()
	if err != nil {
		return "", err
	}
	if _, err := parse(old); err != nil {
		return "", err
	}
	_, err = appendix(old, []string{"example.org"})
	return textfile.Decode(old), err
}

// Add appends the entries for those needs and ports of localhost that the list lacks, and returns these lines.
// An entry with a risk becomes a comment.
// After an error the file is as it was, and the result has the entries that may be missing.
func (f File) Add(needs []allowlist.Need, hostPorts []uint16) ([]string, error) {
	defer f.lock()()
	old, err := f.read() // again, because another run may have added to it
	list, fault := parse(old)
	entries := f.lacking(list, textfile.Decode(old), needs, hostPorts)
	if err := errors.Join(err, fault); err != nil || len(entries) == 0 {
		return entries, err
	}
	more, err := appendix(old, entries)
	if err != nil {
		return entries, err
	}
	if _, err := f.Write(more); err != nil { // half an entry would be another name
		return entries, errors.Join(err, f.Truncate(int64(len(old))))
	}
	return entries, f.Sync()
}

// Replace gives the file exactly these entries. A line with another entry becomes a comment, so no text is lost.
// A new file is readable for all, as a network's option list demands.
func (f File) Replace(entries []string) error {
	defer f.lock()()
	old, errRead := f.read()
	want, errWords := allowlist.ReadWords(entries)
	if err := errors.Join(errRead, errWords); err != nil {
		return err
	}
	var text strings.Builder
	var have allowlist.Set
	for line := range strings.Lines(textfile.Decode(old)) {
		list, err := allowlist.Parse(allowlist.Options{Host: true}, line)
		if err == nil && list.Beyond(want).IsZero() {
			have = have.Plus(list.Set)
		} else {
			text.WriteString("# ")
		}
		text.WriteString(strings.TrimSuffix(line, "\n") + "\n")
	}
	for _, entry := range want.Beyond(have).Words() {
		text.WriteString(entry + "\n")
	}
	if len(old) == 0 {
		_ = f.Chmod(0o644) // only the owner may, and mknetd names a wrong mode
	}
	if _, err := f.WriteAt([]byte(text.String()), 0); err != nil { // half an entry would be another name
		_, undo := f.WriteAt(old, 0)
		return errors.Join(err, undo, f.Truncate(int64(len(old))))
	}
	return errors.Join(f.Truncate(int64(text.Len())), f.Sync())
}

func (f File) read() ([]byte, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, errors.New("is no regular file")
	}
	data, err := io.ReadAll(io.NewSectionReader(f, 0, textfile.MaxBytes+1))
	return data, errors.Join(err, textfile.CheckEncoding(data))
}

// lock keeps two runs from adding the same entry. Without the lock, O_APPEND still loses nothing.
func (f File) lock() (unlock func()) {
	set := func(kind int16) error { return unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: kind}) }
	for end := time.Now().Add(lockPatience); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if err := set(unix.F_WRLCK); !errors.Is(err, unix.EAGAIN) {
			break
		}
	}
	return func() { _ = set(unix.F_UNLCK) } // the lock also ends with the descriptor
}

func parse(data []byte) (allowlist.List, error) {
	if !allowlist.IsList(data) && !allowlist.IsEmpty(data) {
		return allowlist.List{}, errors.New("has a policy, not a list. To add to a policy, use --learn -f OLD > NEW")
	}
	return allowlist.Parse(allowlist.Options{Host: true}, string(data))
}

func (f File) lacking(list allowlist.List, text string, needs []allowlist.Need, hostPorts []uint16) (entries []string) {
	add := func(entry, risk string) {
		if risk == "" {
			entries = append(entries, entry)
		} else if !strings.Contains(text, allowlist.Withheld(entry, "")) {
			entries = append(entries, allowlist.Withheld(entry, risk))
		}
	}
	for _, need := range needs {
		switch entry := need.Entry(); {
		case entry == "", need.MetBy(list.Rules):
		case f.Private && need.Peer.Private:
			add(entry, "")
		default:
			add(entry, need.Risk())
		}
	}
	for _, port := range hostPorts {
		if !slices.Contains(list.HostPorts, port) {
			add(fmt.Sprint("localhost:", port), allowlist.RiskOfLocalhost)
		}
	}
	slices.Sort(entries)
	return slices.Compact(entries)
}
