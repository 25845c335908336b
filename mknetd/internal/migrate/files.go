package migrate

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/privdir"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/ipam"
	"mknet/mknetd/internal/policy/policydir"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// lockWait is the time for the old mknetd to end.
const lockWait = 2 * time.Second

// Files brings the state directory into the present format. Call it after Check, and before others use the store.
func Files(cfg config.Config, st *records.Store, bootID string, log *slog.Logger) error {
	if err := removeFences(cfg.StateDir); err != nil {
		return err
	}
	return convertDatabase(cfg, st, bootID, log)
}

// removeFences removes the directories by which releases 0.3 to 0.9 have kept older ones from starting.
func removeFences(stateDir string) error {
	names, _ := fs.Glob(os.DirFS(stateDir), "addresses/this-release-would-*") // the pattern is valid
	for _, name := range names {
		if err := os.Remove(filepath.Join(stateDir, name)); err != nil {
			return err
		}
	}
	return nil
}

// convertDatabase converts state.db into policy files and address holds, unless it has converted this content before.
func convertDatabase(cfg config.Config, st *records.Store, bootID string, log *slog.Logger) error {
	s, sum, err := unconverted(cfg.StateDir, bootID)
	if s == nil {
		return err
	}
	dir, err := privdir.Open(cfg.StateDir, false)
	if err != nil {
		return err
	}
	defer dir.Close()
	err = errors.Join(s.writePolicies(cfg.PolicyDir, st, dir, log), s.writeHolds(st))
	if err == nil { // last, so that the next start repeats an unfinished conversion
		err = dir.Publish(importedFile, []byte(sum), privdir.Synced)
	}
	if err != nil {
		return fmt.Errorf("convert %s/%s: %w (endpoints keep their network and policies meanwhile)", cfg.StateDir, databaseFile, err)
	}
	log.Info("converted the state of an earlier release",
		"file", filepath.Join(cfg.StateDir, databaseFile), "policies", len(s.policies))
	return nil
}

// unconverted returns the state of this boot and the file's checksum, or nil if there is
// nothing to convert.
func unconverted(stateDir, bootID string) (*state, string, error) {
	path := filepath.Join(stateDir, databaseFile)
	sum, err := checksum(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, "", nil
	}
	if err != nil {
		return nil, "", err
	}
	imported, err := os.ReadFile(filepath.Join(stateDir, importedFile))
	if string(imported) == sum || err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, "", err
	}
	s, err := readDatabase(path)
	if err != nil {
		return nil, "", fmt.Errorf("%s: %w (nothing was changed: restore the file, or move it away to give up its endpoints and policies)", path, err)
	}
	s.endpoints = slices.DeleteFunc(s.endpoints, func(ep endpoint.Endpoint) bool { return ep.Namespace.BootID != bootID })
	s.holds = slices.DeleteFunc(s.holds, func(h ipam.Hold) bool { return h.BootID != bootID })
	return &s, sum, nil
}

// checksum fails while the old mknetd runs: it locks this file, but not today's lock file.
func checksum(path string) (string, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return "", err
	}
	defer f.Close()
	for deadline := time.Now().Add(lockWait); errors.Is(unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB), unix.EWOULDBLOCK); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			return "", fmt.Errorf("%s: an earlier mknetd still runs: stop it first", path)
		}
	}
	sum := sha256.New()
	_, err = io.Copy(sum, f)
	return fmt.Sprintf("%x\n", sum.Sum(nil)), err
}

// writePolicies activates the old policies. Release 0.2 ignored state.db and deleted its
// links. If it has run here and got other policies, those are newer and stay.
func (s *state) writePolicies(policyDir string, st *records.Store, dir *privdir.Dir, log *slog.Logger) error {
	stored, err := st.Dir("policies")
	if err != nil {
		return err
	}
	wentBack := exists(dir.Path(), importedFile)
	if wentBack || !policydir.HasOthers(stored, s.policies) {
		return policydir.Import(policyDir, stored, s.policies)
	}
	var items []policy.Object
	for _, e := range s.policies {
		if e.File == policydir.Applied { // the others have their files
			items = append(items, e.Object)
		}
	}
	if len(items) == 0 {
		return nil
	}
	text, err := json.MarshalIndent(map[string]any{"apiVersion": policy.APIVersion, "kind": policy.KindList, "items": items}, "", "  ")
	if err != nil {
		return err
	}
	log.Warn("the policies of state.db stay inactive, because this node has newer ones: apply the file if you need them", "file", filepath.Join(dir.Path(), unusedFile))
	return dir.Publish(unusedFile, text, privdir.Synced)
}

func (s *state) writeHolds(st *records.Store) error {
	dir, err := st.Dir("addresses")
	if err != nil {
		return err
	}
	// An address has one file, so the hold that ends last must be written last.
	slices.SortFunc(s.holds, func(a, b ipam.Hold) int { return cmp.Compare(a.Ends, b.Ends) })
	for _, h := range s.holds {
		if err := h.Write(dir); err != nil {
			return err
		}
	}
	return nil
}

func exists(dir, name string) bool {
	_, err := os.Lstat(filepath.Join(dir, name))
	return err == nil
}
