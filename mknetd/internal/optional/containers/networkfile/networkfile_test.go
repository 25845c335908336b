package networkfile

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"mknet/spec/allowlist"
)

func TestNeedlessTCPMakesNoDifference(t *testing.T) {
	for _, c := range []struct {
		file, stored string
		differs      bool
	}{
		{"db.test:5432/tcp", "db.test:5432", false},
		{"db.test:5432/tcp", "db.test:5432/tcp", false},
		{"db.test:5432", "db.test:5432/tcp", false},
		{"db.test:443", "db.test:443/tcp", true}, // here /tcp skips the check of the name
	} {
		path := filepath.Join(t.TempDir(), "list")
		held, err := allowlist.ReadWords([]string{c.stored})
		if err := errors.Join(err, os.WriteFile(path, []byte(c.file), 0o644), os.Chmod(path, 0o644)); err != nil {
			t.Fatal(err)
		}
		if err := Compare(path, held); (err != nil) != c.differs {
			t.Errorf("file %s, list %s: %v, want differs=%t", c.file, c.stored, err, c.differs)
		}
	}
}
