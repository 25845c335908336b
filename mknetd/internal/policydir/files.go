package policydir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"sigs.k8s.io/yaml"

	"mknet/spec/api"
	"mknet/spec/crash"
	"mknet/spec/policy"
	"mknet/spec/privdir"
	"mknet/spec/textfile"
)

var appliedWritten = crash.New("policydir.applied-written")

// MaxBytes is the limit for all files of a folder together.
const MaxBytes = 16 << 20

// read returns the documents of all .yaml, .yml and .json files, sorted by file name.
// It ignores hidden files. If any file is wrong, it returns no documents and all
// errors. A missing folder is an error (fs.ErrNotExist) and not empty, because an
// unmounted disk must not open all endpoints.
func read(dir string) ([]Entry, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var out []Entry
	var faults []error
	from := map[policy.Key]string{}
	size := 0
	for _, e := range entries {
		if !wanted(e.Name()) {
			continue
		}
		path := filepath.Join(dir, e.Name())
		text, err := privdir.ReadTrusted(path, MaxBytes)
		if err != nil {
			faults = append(faults, err)
			continue
		}
		if size += len(text); size > MaxBytes {
			return nil, fmt.Errorf("%s: its files have more than %d bytes", dir, MaxBytes)
		}
		objects, err := policy.Parse(text)
		if err != nil {
			faults = append(faults, fmt.Errorf("%s: %w", path, err))
		}
		for _, o := range objects {
			if other, ok := from[o.Key()]; ok {
				faults = append(faults, fmt.Errorf("%s: %s is also in %s", path, o.Key(), other))
			}
			from[o.Key()] = path
			out = append(out, Entry{Object: o, File: e.Name()})
		}
	}
	if len(faults) > 0 {
		return nil, errors.Join(faults...)
	}
	return out, nil
}

// writeApplied writes the documents of the file Applied in one step. It creates a
// missing folder only if no active document is from another file.
func writeApplied(dir string, all []Entry) error {
	text := []byte("# Written by `mknetd policy apply`. You may edit it, but the next apply drops comments.\n")
	mine := 0
	for _, e := range all {
		if e.File != Applied {
			continue
		}
		mine++
		doc, err := yaml.Marshal(e.Object)
		if err != nil {
			return fmt.Errorf("%s: %w", e.Object.Key(), err)
		}
		text = append(append(text, "---\n"...), doc...)
	}
	if _, err := textfile.Read(text); err != nil {
		return api.Errorf(api.ResourceExhausted, "%s would be too large to read again: it %v", Applied, err)
	}
	if mine == len(all) {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
	}
	path, fresh := filepath.Join(dir, Applied), filepath.Join(dir, "."+Applied)
	if mine == 0 {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	} else if err := writeSynced(fresh, text); err != nil {
		return errors.Join(err, os.Remove(fresh))
	} else if err := os.Rename(fresh, path); err != nil {
		return err
	}
	appliedWritten.Here()
	folder, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(folder.Sync(), folder.Close())
}

func writeSynced(path string, text []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	return errors.Join(err, f.Sync(), f.Close())
}

// retryEvery is how often Watch tries again after an error. The problem may end without
// a change of files, for example if the disk was full.
const retryEvery = 30 * time.Second

// Watch calls f at once, and again after the folder has changed, until ctx ends. It
// polls, because missing folders and network file systems send no events. It waits
// until a change is one interval old, so that f does not read half a file.
func Watch(ctx context.Context, dir string, interval time.Duration, f func() error) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	taken, failed, tried := "nothing yet", false, time.Time{}
	for seen := stamp(dir); ; {
		now := stamp(dir)
		if now == seen && (now != taken || failed && time.Since(tried) >= retryEvery) {
			taken, failed, tried = now, f() != nil, time.Now()
		}
		seen = now
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// stamp returns a text that changes when a file is written, replaced, added or removed.
func stamp(dir string) string {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err.Error()
	}
	var b strings.Builder
	if info, err := os.Stat(dir); err == nil { // Apply's file may have come and gone between two calls
		fmt.Fprintln(&b, info.ModTime())
	}
	for _, e := range entries {
		if !wanted(e.Name()) {
			fmt.Fprintln(&b, e.Name()) // for Unread
			continue
		}
		var st unix.Stat_t
		err := unix.Stat(filepath.Join(dir, e.Name()), &st)
		fmt.Fprintln(&b, e.Name(), st.Dev, st.Ino, st.Size, st.Mtim, st.Ctim, err)
	}
	return b.String()
}
