package config

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mknet/tests/lab/suite"
)

func TestCheckHostRefusesAStateDirThatServeCannotUse(t *testing.T) {
	suite.Root(t)
	for name, c := range map[string]struct {
		prepare func(dir string) error
		want    string
	}{
		"in use":       {func(dir string) error { return os.Mkdir(dir+"/endpoints", 0o700) }, ""},
		"open to all":  {func(dir string) error { return os.Chmod(dir, 0o777) }, ""},
		"a file in it": {func(dir string) error { return os.WriteFile(dir+"/endpoints", nil, 0o600) }, "endpoints"},
		"a link in it": {func(dir string) error { return os.Symlink(dir, dir+"/policies") }, "policies"},
		"a shared child": {func(dir string) error {
			return errors.Join(os.Mkdir(dir+"/addresses", 0o700), os.Chmod(dir+"/addresses", 0o755))
		}, "addresses"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "state")
			if err := os.Mkdir(dir, 0o700); err != nil {
				t.Fatal(err)
			}
			if err := c.prepare(dir); err != nil {
				t.Fatal(err)
			}
			err := Config{Socket: dir + ".sock", StateDir: dir}.CheckHost(nil)
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
	for _, dir := range []string{"/proc/mknet", "/sys/mknet/state"} {
		err := Config{Socket: t.TempDir() + "/sock", StateDir: dir}.CheckHost(nil)
		if err == nil || !strings.Contains(err.Error(), "only the kernel") {
			t.Errorf("%s: got %v", dir, err)
		}
	}
}
