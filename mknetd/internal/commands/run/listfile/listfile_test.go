package listfile

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	textencoding "golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"

	"mknet/spec/allowlist"
	"mknet/spec/policy"
)

// open appends text to a file, and returns it as a list.
func open(t *testing.T, path, text string) File {
	t.Helper()
	file, err := os.OpenFile(path, OpenFlag, 0o600)
	if err == nil {
		_, err = file.WriteString(text)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { file.Close() })
	return File{File: file, Path: path}
}

func content(f File) string {
	data, _ := os.ReadFile(f.Path) // the comparison fails then
	return string(data)
}

func sites(names ...string) (needs []allowlist.Need) {
	for _, name := range names {
		needs = append(needs, allowlist.Need{Peer: policy.Peer{Domain: name}, Protocol: policy.TLS, Port: 443})
	}
	return needs
}

func TestAddKeepsTheForm(t *testing.T) {
	const withheld = "# localhost:81 # opens a server of this host\n"
	for _, e := range []textencoding.Encoding{
		unicode.UTF8, unicode.UTF8BOM, charmap.Windows1252,
		unicode.UTF16(unicode.LittleEndian, unicode.UseBOM), unicode.UTF16(unicode.BigEndian, unicode.UseBOM),
	} {
		for _, end := range []string{"\n", "\r\n", "\r"} {
			for old, more := range map[string]string{
				"# Bücher\n":                          withheld + "b.test\nx.a.test\n",
				"*.A.test\nlocalhost:80-81 # café":    "\nb.test\n",
				"- x.a.test:*\n- b.test:80\n":         withheld + "- b.test\n",
				withheld + "*.test\n":                 "",
				"x.a.test, b.test\n127.0.0.1:81 # ok": "",
			} {
				saved := func(text string) string {
					data, _ := e.NewEncoder().String(strings.ReplaceAll(text, "\n", end))
					return data
				}
				f := open(t, t.TempDir()+"/list", saved(old))
				_, err := f.Add(sites("x.a.test", "b.test"), []uint16{81})
				if err != nil || content(f) != saved(old+more) {
					t.Errorf("%v: got %q (%v), want %q", e, content(f), err, saved(old+more))
				}
			}
		}
	}
}

func TestPrivateAgreesOnlyToNames(t *testing.T) {
	needs := sites("db.test", "")
	needs[0].Peer.Private = true
	needs[1].Peer.CIDR = netip.MustParsePrefix("192.0.2.1/32")
	needs[1].Protocol = policy.TCP
	f := open(t, t.TempDir()+"/list", "")
	for _, want := range []string{"", "db.test/private"} {
		f.Private = want != ""
		_, errAdd := f.Add(needs, []uint16{81})
		list, errParse := parse([]byte(content(f)))
		if got := strings.Join(list.Words(), " "); errAdd != nil || errParse != nil || got != want {
			t.Errorf("got %q, %v, %v; want %q", got, errAdd, errParse, want)
		}
	}
}

func TestFilesThatTakeNoEntry(t *testing.T) {
	for text, want := range map[string]string{
		`["a.test"]`:                 "an array",
		"# ours\n[a.test, b.test]\n": "an array",
		"egressDefault: reject\n":    "has a policy",
		"a.test\nb.test:0\n":         "line 2",
		"#\x00\n\x00a\x00":           "save the file as UTF-8",
		"a.test\r\n\x1a":             "Ctrl-Z",
	} {
		f := open(t, t.TempDir()+"/list", text)
		_, early := f.Text()
		missing, late := f.Add(sites("c.test"), nil)
		if !strings.Contains(fmt.Sprint(early), want) || late == nil || len(missing) != 1 || content(f) != text {
			t.Errorf("%q became %q, lacks %q: %v, %v; want %s", text, content(f), missing, early, late, want)
		}
	}
}

func TestReplaceKeepsAFileThatItCannotRead(t *testing.T) {
	const utf16WithoutMark = "a\x00.\x00b\x00\n\x00"
	f := open(t, t.TempDir()+"/list", utf16WithoutMark)
	if err := f.Replace([]string{"c.test"}); err == nil || content(f) != utf16WithoutMark {
		t.Errorf("got %q, %v", content(f), err)
	}
}

func TestRunsAtOnce(t *testing.T) {
	path := t.TempDir() + "/list"
	var runs sync.WaitGroup
	var want []string
	for i := range 8 {
		f := open(t, path, "")
		own := fmt.Sprintf("n%d.test", i)
		want = append(want, own)
		runs.Go(func() {
			if _, err := f.Add(sites(own, "shared.test"), nil); err != nil {
				t.Error(err)
			}
		})
	}
	runs.Wait()
	got := slices.Sorted(strings.FieldsSeq(content(File{Path: path})))
	if !slices.Equal(got, append(want, "shared.test")) {
		t.Errorf("the list has %q", got)
	}
}

func TestAListStaysUsable(t *testing.T) {
	var names []string
	for i := range policy.MaxDomains + 1 {
		names = append(names, fmt.Sprintf("n%d.example.org", i))
	}
	f := open(t, t.TempDir()+"/list", "")
	if added, err := f.Add(sites(names[:1000]...), nil); err != nil || len(added) != 1000 {
		t.Fatalf("%d of 1000 names: %v", len(added), err)
	}
	before := content(f)
	if _, err := f.Add(sites(names...), nil); err == nil || content(f) != before {
		t.Errorf("too many names were added: %v", err)
	}
}
