package migrate

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/ipam"
	"mknet/mknetd/internal/policy/policydir"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/spec/privdir"
)

const backupFormat = "mknet-state"

// Backup is the file of `mknetd state export` and `import`, commands of release 0.1.
type Backup struct {
	Format     string    `json:"format"`
	Version    int       `json:"version"`
	ExportedAt time.Time `json:"exportedAt"`
	Pools      struct {
		Child   netip.Prefix `json:"child"`
		Transit netip.Prefix `json:"transit"`
	} `json:"pools"`
	Endpoints []endpoint.Endpoint `json:"endpoints"`
	Freed     []backupItem        `json:"freed,omitempty"`
	Documents []backupDocument    `json:"documents,omitempty"`
	LeftOut   []string            `json:"leftOut,omitempty"` // a line for each unreadable file
}

type backupDocument struct {
	Kind    string `json:"kind"`
	Name    string `json:"name"`
	Content []byte `json:"content"` // a backupItem
}

// backupItem is a policy, a lease or a resting address.
type backupItem struct {
	Source   string          `json:"source,omitempty"`
	Document json.RawMessage `json:"document,omitempty"`

	ID      string        `json:"id,omitempty"`
	Owner   string        `json:"owner,omitempty"`
	BootID  string        `json:"bootID,omitempty"`
	Address netip.Addr    `json:"address,omitzero"`
	Slot    uint32        `json:"slot,omitempty"`
	At      time.Duration `json:"at,omitempty"`
	Expires time.Duration `json:"expires,omitempty"`
}

// Export returns all readable state: that of state.db until Files has converted it.
func Export(cfg config.Config, st *records.Store, bootID string) Backup {
	b := Backup{Format: backupFormat, Version: 1, ExportedAt: time.Now().UTC()}
	b.Pools.Child, b.Pools.Transit = cfg.ChildPool, cfg.TransitPool
	s, _, err := unconverted(cfg.StateDir, bootID)
	b.read(err)
	if s == nil {
		s = b.readStore(cfg.StateDir, st)
	}
	add := func(kind, name string, item backupItem) {
		if content, err := json.Marshal(item); b.read(err) {
			b.Documents = append(b.Documents, backupDocument{kind, name, content})
		}
	}
	b.Endpoints = append([]endpoint.Endpoint{}, s.endpoints...)
	for _, e := range s.policies {
		item := backupItem{Source: "folder"}
		if e.File == policydir.Applied {
			item.Source = "api"
		}
		if item.Document, err = json.Marshal(e.Object); b.read(err) {
			add("policy", e.Object.Key().String(), item)
		}
	}
	for _, h := range s.holds {
		if h.Lease == "" {
			add("freed-addresses", h.Address.String(), backupItem{BootID: h.BootID, Address: h.Address, At: h.Ends})
		} else {
			add("leases", h.Lease, backupItem{ID: h.Lease, Owner: h.Owner, BootID: h.BootID, Address: h.Address, Expires: h.Ends})
		}
	}
	return b
}

// read returns true if err is nil. Otherwise it notes why something is left out.
func (b *Backup) read(err error) bool {
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		b.LeftOut = append(b.LeftOut, err.Error())
	}
	return err == nil
}

func (b *Backup) readStore(stateDir string, st *records.Store) *state {
	s := &state{endpoints: st.List()}
	for _, err := range st.Damaged() {
		b.read(err)
	}
	if dir, err := st.Dir("policies"); b.read(err) {
		if all, err := policydir.Stored(dir); b.read(err) {
			s.policies = all
		}
	}
	files, _ := fs.Glob(os.DirFS(stateDir), "addresses/*.json") // the pattern is valid
	for _, name := range files {
		var h ipam.Hold
		text, err := os.ReadFile(filepath.Join(stateDir, name))
		if err = cmp.Or(err, json.Unmarshal(text, &h)); err != nil {
			b.read(fmt.Errorf("%s/%s: %w", stateDir, name, err))
			continue
		}
		s.holds = append(s.holds, h)
	}
	return s
}

// state checks a backup and returns what is valid in this boot.
func (b Backup) state(bootID string) (s state, err error) {
	pools := endpoint.Pools{Child: b.Pools.Child, Transit: b.Pools.Transit}
	if b.Format != backupFormat || b.Version != 1 || pools.Validate() != nil {
		return s, errors.New("the file is not from `mknetd state export`")
	}
	for _, ep := range b.Endpoints {
		if why := cmp.Or(ep.Attachment.Validate(), ep.Supported()); why != nil || ep.Generation.IsZero() || !ep.Address.Is4() {
			return s, fmt.Errorf("endpoint %s: %w", ep.Generation, cmp.Or(why, errors.New("lacks its generation or address")))
		}
		if ep.Namespace.BootID == bootID {
			s.endpoints = append(s.endpoints, ep)
		}
	}
	holds := slices.Clone(b.Freed)
	for _, d := range b.Documents {
		var item backupItem
		var objects []policy.Object
		switch err = json.Unmarshal(d.Content, &item); {
		case err != nil:
		case d.Kind == "policy":
			objects, err = policy.Parse(item.Document)
		case d.Kind == "leases", d.Kind == "freed-addresses":
			holds = append(holds, item)
		default:
			err = errors.New("the kind is unknown")
		}
		if err != nil {
			return s, fmt.Errorf("document %q %q: %w", d.Kind, d.Name, err)
		}
		for _, o := range objects {
			s.policies = append(s.policies, policydir.Entry{Object: o, File: map[bool]string{true: policydir.Applied, false: "the policy directory"}[item.Source == "api"]})
		}
	}
	for _, h := range holds {
		if h.BootID == bootID && h.Slot < pools.Slots() {
			s.holds = append(s.holds, ipam.Hold{Address: cmp.Or(h.Address, pools.At(h.Slot).Child), Lease: h.ID, Owner: h.Owner, BootID: bootID, Ends: max(h.At, h.Expires)})
		}
	}
	return s, nil
}

// Import writes a backup's policies, records and addresses. Other records stay, because their
// endpoints may run. If the node has state, Import needs force, and first exports that state
// into the file kept.
func Import(cfg config.Config, st *records.Store, bootID string, b Backup, force bool) (kept string, err error) {
	s, err := b.state(bootID)
	if err != nil {
		return "", err
	}
	sum, err := checksum(filepath.Join(cfg.StateDir, databaseFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	dir, err := privdir.Open(cfg.StateDir, false)
	if err != nil {
		return "", err
	}
	defer dir.Close()
	if now := Export(cfg, st, bootID); len(now.Endpoints)+len(now.Documents)+len(now.LeftOut) > 0 {
		if !force {
			return "", fmt.Errorf("%s has endpoints or policies already: add --force to replace them", cfg.StateDir)
		}
		name := now.ExportedAt.Format("before-import-20060102T150405.000.json")
		text, err := json.Marshal(now)
		if err = cmp.Or(err, dir.Publish(name, text, privdir.Synced)); err != nil {
			return "", err
		}
		kept = filepath.Join(cfg.StateDir, name)
	}
	stored, err := st.Dir("policies")
	if err != nil {
		return kept, err
	}
	return kept, steps(
		func() error { return policydir.Import(cfg.PolicyDir, stored, s.policies) },
		func() error { return s.writeEndpoints(st, cfg.ShimGrace) },
		func() error { return s.writeHolds(st) },
		// The kernel may have the rules of release 0.1, and its state.db must not replace the backup.
		func() error { return dir.Publish(pendingFile, nil, privdir.Synced) },
		func() error { return dir.Publish(importedFile, []byte(sum), privdir.Synced) },
	)
}
