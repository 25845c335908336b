package sandbox

import (
	"os"
	"strings"
	"testing"
)

func TestMarksFindExactlyTheOverlaps(t *testing.T) {
	paths := []string{"/a", "/a/b", "/a/b/c", "/a/bb", "/z", "/a/one.db", "/a/two.db", "/a/b/one.db", "/one.db"}
	for _, first := range paths {
		for _, second := range paths {
			root := t.TempDir()
			for _, dir := range paths[:5] {
				if err := os.Mkdir(root+dir, 0o700); err != nil {
					t.Fatal(err)
				}
			}
			mark := func(path string) bool { return markWritable(root, path, !strings.HasSuffix(path, ".db")) }
			if mark(first) {
				t.Errorf("%s alone has an overlap", first)
			}
			want := strings.HasPrefix(first+"/", second+"/") || strings.HasPrefix(second+"/", first+"/")
			if got := mark(second); got != want {
				t.Errorf("%s after %s: overlap %t, want %t", second, first, got, want)
			}
		}
	}
}
