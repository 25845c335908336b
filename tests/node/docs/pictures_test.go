package docs

import (
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

func filesLike(t *testing.T, pattern string) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(repository, pattern))
	if err != nil || len(files) == 0 {
		t.Fatalf("no file is like %s: %v", pattern, err)
	}
	return files
}

// scripts/pictures.sh writes the hash of a picture's source into the picture.
func TestPicturesFollowTheirSources(t *testing.T) {
	for _, source := range filesLike(t, "docs/pictures/*") {
		picture := strings.TrimSuffix(source, filepath.Ext(source)) + ".svg"
		hash := fmt.Sprintf("%x", sha256.Sum256([]byte(read(t, source))))
		if source != picture && !strings.Contains(read(t, picture), hash) {
			t.Errorf("%s has changed: run make pictures", pageName(source))
		}
	}
}
