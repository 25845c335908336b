package listfile

import (
	"os"
	"testing"

	"mknet/tests/lab/netlab"
)

func TestReplaceLosesNoText(t *testing.T) {
	for old, want := range map[string]string{
		"":                                       "!ads.a.test\na.test\nlocalhost:80\n",
		"# ours\na.test # API\nb.test # old":     "# ours\na.test # API\n# b.test # old\n!ads.a.test\nlocalhost:80\n",
		"a.test, b.test\n!ads.a.test\n":          "# a.test, b.test\n!ads.a.test\na.test\nlocalhost:80\n",
		"\xff\xfea\x00.\x00t\x00e\x00s\x00t\x00": "a.test\n!ads.a.test\nlocalhost:80\n",
	} {
		path := t.TempDir() + "/web.allowlist"
		netlab.Must(t, os.WriteFile(path, []byte(old), 0o644))
		for range 2 {
			file, err := os.OpenFile(path, os.O_RDWR, 0)
			netlab.Must(t, err)
			netlab.Must(t, File{File: file}.Replace([]string{"a.test", "!ads.a.test", "localhost:80"}))
			file.Close()
			if got, _ := os.ReadFile(path); string(got) != want {
				t.Errorf("%q: got %q, want %q", old, got, want)
			}
		}
	}
}
