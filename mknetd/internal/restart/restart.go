// Package restart refuses a new configuration that would open running endpoints or cut them
// off. Most keys cannot: an endpoint's record has its own addresses and rights. The keys in
// settings can, so each start of mknetd notes them for the next one.
package restart

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"mknet/internal/linux/netns"
	"mknet/internal/linux/privdir"
	"mknet/internal/text/quote"
	"mknet/internal/version"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
)

// Dir has the notes. They end with the boot, like the endpoints, and lie outside stateDir,
// because that is one of the keys.
const Dir = "/run/mknetd"

const maxNoteBytes = 4 << 20 // it has the configuration file

// settings are the keys that running endpoints depend on.
type settings struct {
	StateDir  string          `json:"stateDir"`
	PolicyDir string          `json:"policyDir"`
	Children  endpoint.Pools  `json:"children"`
	Pods      []endpoint.Pool `json:"pools"`
	Cluster   bool            `json:"cluster"`
	IPTables  string          `json:"iptables"` // see config.Config.IPTables

	Source  config.Source `json:"source"`  // only in the note, for doctor
	Version string        `json:"version"` // only in the note
}

func settingsOf(cfg config.Config) settings {
	return settings{
		StateDir:  cfg.StateDir,
		PolicyDir: cfg.PolicyDir,
		Children:  cfg.Pools(),
		Pods:      cfg.PodPools,
		Cluster:   cfg.Kubernetes.Enabled(),
		IPTables:  cfg.IPTables(),
		Version:   version.Version,
	}
}

// noteName is the same for all daemons of a network namespace, because they share its links.
func noteName() (string, error) {
	cookie, err := netns.HostCookie()
	return fmt.Sprintf("settings-%d.json", cookie), err
}

// Note stores the settings with which mknetd now runs.
func Note(cfg config.Config, source config.Source) error {
	note := settingsOf(cfg)
	note.Source = source
	text, err := json.Marshal(note)
	if err != nil {
		return err
	}
	return withNote(true, func(dir *privdir.Dir, name string) error { return dir.Publish(name, text, privdir.Synced) })
}

// RestoreNote calls Note if the note is gone, and then returns its directory.
func RestoreNote(cfg config.Config, source config.Source) (restored []string, _ error) {
	if _, noted := readNote(); noted {
		return nil, nil
	}
	if err := Note(cfg, source); err != nil {
		return nil, err
	}
	return []string{Dir}, nil
}

// Forget removes the note, and Dir if it was the last one.
func Forget() error {
	err := withNote(false, (*privdir.Dir).Remove)
	_ = os.Remove(Dir) // fails if the mknetd of another namespace has a note
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func withNote(create bool, f func(dir *privdir.Dir, name string) error) error {
	dir, err := privdir.Open(Dir, create)
	if err != nil {
		return err
	}
	defer dir.Close()
	name, err := noteName()
	if err != nil {
		return err
	}
	return f(dir, name)
}

func readNote() (was settings, found bool) {
	err := withNote(false, func(dir *privdir.Dir, name string) error { return dir.ReadJSON(name, maxNoteBytes, &was) })
	return was, err == nil
}

// Source returns the input of the last start of mknetd.
func Source() config.Source {
	was, _ := readNote()
	return was.Source
}

// LastVersion returns the version that the last start of mknetd has noted, or "".
func LastVersion() string {
	was, _ := readNote()
	return was.Version
}

// StateDir returns the key stateDir of the last start of mknetd, or its default.
func StateDir() string {
	was, _ := readNote()
	return cmp.Or(was.StateDir, config.DefaultStateDir)
}

// InCluster reports whether the last start of mknetd was in a Kubernetes cluster, and whether it has left a note.
func InCluster() (inCluster, noted bool) {
	was, noted := readNote()
	return was.Cluster, noted
}

// NewIPv6 returns the IPv6 ranges of the configuration that the last start of mknetd did not have.
func NewIPv6(cfg config.Config) []netip.Prefix {
	was, noted := readNote()
	if !noted {
		return nil
	}
	before := was.ranges6()
	return slices.DeleteFunc(settingsOf(cfg).ranges6(), func(p netip.Prefix) bool { return !p.IsValid() || slices.Contains(before, p) })
}

func (s settings) ranges6() []netip.Prefix {
	all := []netip.Prefix{s.Children.Child6}
	for _, p := range s.Pods {
		all = append(all, p.Prefix6)
	}
	return all
}

// Check returns a *config.Error that names the endpoints which the configuration would harm.
// It changes nothing. Without a note, which only root can read, it knows of no change.
func Check(cfg config.Config) error {
	was, noted := readNote()
	if !noted {
		return nil
	}
	changes := changesOf(was, settingsOf(cfg))
	if len(changes) == 0 {
		return nil
	}
	all, err := Running(was.StateDir, cfg.StateDir)
	if err != nil {
		return err
	}
	var faults []string
	for _, c := range changes {
		if harmed := slices.DeleteFunc(slices.Clone(all), c.spares); len(harmed) > 0 {
			faults = append(faults, fmt.Sprintf("%s: these running endpoints %s: %s. %s, or delete them first", c.key, c.harm, Names(harmed), c.cure))
		}
	}
	if len(faults) > 0 {
		return &config.Error{Faults: faults}
	}
	return nil
}

// Running returns the recorded endpoints whose host link exists. So a container that has ended
// does not count, although its DEL waits for mknetd.
func Running(stateDirs ...string) (all []endpoint.Endpoint, err error) {
	links, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("look for running endpoints: %w", err)
	}
	exists := map[string]bool{}
	for _, l := range links {
		exists[l.Name] = true
	}
	for _, dir := range stateDirs {
		recorded, _ := records.Peek(dir) // the start reports a directory that it cannot read
		for _, ep := range recorded {
			if exists[ep.HostLink] {
				all, exists[ep.HostLink] = append(all, ep), false
			}
		}
	}
	return all, nil
}

// Names lists some of the endpoints for a message.
func Names(all []endpoint.Endpoint) string {
	const shown = 10
	var list []string
	for _, ep := range all {
		list = append(list, fmt.Sprintf("%s (%s)", strings.TrimPrefix(ep.Pod.Namespace+"/"+ep.PodName(), "/"), ep.Address))
	}
	slices.Sort(list)
	return quote.First(shown, list)
}
