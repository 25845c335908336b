package initrd

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/pierrec/lz4/v4"
)

func TestHasAgent(t *testing.T) {
	plain := build(t, Options{})
	appended := build(t, Options{Append: true})
	dir := t.TempDir()
	writeFile(t, dir+"/init", "/mknet/mk-agent\x00 is only a text here")
	foreign := []byte(run(t, dir, []byte("init\n"), "cpio", "--quiet", "-o", "-H", "newc"))
	writeFile(t, dir+"/child.cpio", string(plain)+string(appended))
	nested := []byte(run(t, dir, []byte("child.cpio\n"), "cpio", "--quiet", "-o", "-H", "newc"))
	packed := func(program string, data []byte) []byte { return []byte(run(t, "", data, program)) }
	var inLZ4 bytes.Buffer
	writer := lz4.NewWriter(&inLZ4)
	check(t, writer.Apply(lz4.LegacyOption(true))) // the kernel's form
	_, err := writer.Write(plain)
	check(t, errors.Join(err, writer.Close()))
	var many bytes.Buffer // a search from each of these entries would exceed the timeout of go test
	check(t, writeNewc(&many, slices.Repeat([]*entry{directoryEntry("/d")}, 200_000)))
	for name, c := range map[string]struct {
		data []byte
		want bool
	}{
		"plain":                     {plain, true},
		"--append":                  {appended, true},
		"gzip":                      {packed("gzip", plain), true},
		"xz":                        {packed("xz", plain), true},
		"zstd":                      {packed("zstd", plain), true},
		"behind another archive":    {slices.Concat(packed("zstd", foreign), make([]byte, 7), appended), true},
		"lz4":                       {inLZ4.Bytes(), true},
		"plain behind a packed one": {slices.Concat(packed("gzip", foreign), make([]byte, 4), plain), true},
		"behind many plain entries": {slices.Concat(packed("gzip", foreign), many.Bytes(), appended), true},
		"many plain entries":        {slices.Concat(packed("gzip", foreign), many.Bytes()), false},
		"only as a file":            {nested, false},
		"cut short":                 {plain[:200], false},
		"another archive":           {foreign, false},
		"another packed archive":    {packed("gzip", foreign), false},
		"only magic numbers":        {[]byte(strings.Repeat("\x1f\x8b\x08\x28\xb5\x2f\xfd\xfd7zXZ\x00", 50)), false},
		"empty":                     {nil, false},
	} {
		got, err := HasAgent(writeFile(t, dir+"/initrd", string(c.data)))
		if got != c.want || err != nil {
			t.Errorf("%s: got %t, %v; want %t", name, got, err, c.want)
		}
	}
}
