package containers

import (
	"os"
	"path/filepath"
	"testing"

	"mknet/mknetd/internal/containers/store"
	"mknet/tests/lab/netlab"
)

func TestSweepRestsOnlyWithoutPossibleLeftovers(t *testing.T) {
	for file, want := range map[string]bool{
		"other":                               false, // the store has no directory yet
		"store":                               true,  // the store cannot be listed
		"store/a" + store.DockerNetworkSuffix: false,
		"store/a" + store.OverrideSuffix:      true,
		"store/a" + store.ListedSuffix:        true,
		"store/a" + store.ListSuffix:          true,
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, file)
		netlab.Must(t, os.MkdirAll(filepath.Dir(path), 0o700))
		netlab.Must(t, os.WriteFile(path, nil, 0o600))
		s := &Server{store: &store.Store{Dir: dir + "/store"}}
		if got := s.mayHaveLeftovers(); got != want {
			t.Errorf("with the file %s: got %t, want %t", file, got, want)
		}
	}
}
