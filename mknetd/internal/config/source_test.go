package config

import (
	"os"
	"slices"
	"testing"

	"mknet/tests/lab/suite"
)

func TestFlagHidesAChangedKey(t *testing.T) {
	suite.Root(t)
	path := t.TempDir() + "/config.yaml"
	source := ReadSource(path, map[string]string{"mtu": "1300"})
	if err := os.WriteFile(path, []byte("{mtu: 1400, routedFrom: [], log: {level: debug}}"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := source.Changed(); err != nil || !slices.Equal(got, []string{"log.level"}) {
		t.Errorf("the changed keys are %q, %v, want only log.level", got, err)
	}
}
