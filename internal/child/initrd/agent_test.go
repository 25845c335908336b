package initrd

import (
	"slices"
	"strings"
	"testing"
)

func TestHasAgent(t *testing.T) {
	plain := build(t, Options{})
	appended := build(t, Options{Append: true})
	dir := t.TempDir()
	writeFile(t, dir+"/init", "/mknet/mk-agent\x00 is only a text here")
	foreign := []byte(run(t, dir, []byte("init\n"), "cpio", "--quiet", "-o", "-H", "newc"))
	packed := func(program string, data []byte) []byte { return []byte(run(t, "", data, program)) }
	for name, c := range map[string]struct {
		data []byte
		want bool
	}{
		"plain":                  {plain, true},
		"--append":               {appended, true},
		"gzip":                   {packed("gzip", plain), true},
		"xz":                     {packed("xz", plain), true},
		"zstd":                   {packed("zstd", plain), true},
		"behind another archive": {slices.Concat(packed("zstd", foreign), make([]byte, 7), appended), true},
		"another archive":        {foreign, false},
		"another packed archive": {packed("gzip", foreign), false},
		"only magic numbers":     {[]byte(strings.Repeat("\x1f\x8b\x08\x28\xb5\x2f\xfd\xfd7zXZ\x00", 50)), false},
		"empty":                  {nil, false},
	} {
		got, err := HasAgent(writeFile(t, dir+"/initrd", string(c.data)))
		if got != c.want || err != nil {
			t.Errorf("%s: got %t, %v; want %t", name, got, err, c.want)
		}
	}
}
