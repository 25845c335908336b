package containers

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"mknet/mknetd/internal/optional/containers/docker"
	"mknet/mknetd/internal/optional/containers/networkfile"
	"mknet/mknetd/internal/optional/containers/store"
	"mknet/mknetd/internal/optional/containers/wanted"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/api"
)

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
	entries, err := networkfile.Read(n.ListFile)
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
	var drift *networkfile.Drift
	for _, n := range states {
		drift = networkfile.Check(n)
		if drift == nil || drift.Missing {
			return
		}
	}
	reply.FileDiffers = true
	reply.Warnings = append(reply.Warnings,
		drift.What+". The next `compose up` after `down` takes the file\n"+drift.Advice())
}

// drifts returns the list files that differ from their networks.
func drifts(ctx context.Context, files *store.Store, running []*wanted.Member) (all []networkfile.Drift) {
	var joined []wanted.Member
	for _, m := range running {
		joined = append(joined, *m)
	}
	ofDocker := (&docker.Protocol{Store: files}).NamedNetworks(ctx, "", joined)
	for _, n := range append(ofDocker, podmanNetworks(joined)...) {
		n, _ = files.WithList(n)
		if drift := networkfile.Check(n); drift != nil {
			all = append(all, *drift)
		}
	}
	return all
}
