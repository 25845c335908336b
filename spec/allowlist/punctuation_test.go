package allowlist

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"mknet/spec/policy"
)

// In these forms, E stands for an entry that the writer wants, and X for one that the writer does not want.
var (
	readForms = []string{
		"E", "* E", "  *\tE", "*\u00a0E", "- E", "+ E", "• E", "– E", "\uf0b7 E", "1. E", "12) E",
		"* `E`", "- **E**", `- "E"`, `"* E"`,
		"E,", "E;", "E # X", "E\u00a0# X", "E // X",
		"# X\nE", "; X\nE", " ;;X\nE", "//X\nE", "-\nE", "* * *\nE", "```text\nE\n```",
	}
	otherForms = []string{
		"E ; X", "E ;X", "E;; X", "E; remark", `"; X"`, "- ; X", "* ; X", "* // X",
		"' X", `" X`, "-- X", ":: X", "REM X", "% X",
		"/* X */", "/*\n * X\n */", "E old /*\nX\n*/", "*/", "<!-- X -->", "<!--\nX\n-->", "E#X",
		"-X", "!X", "! X", "~~X~~", "~~ X ~~", "<s>X</s>", "- [ ] X", "* [x] E", "☐ X", "❌ X", "| X | no |", "X | no",
		"E replaces X", "E (not X)", "E -> X", "E → X", "E for packages", "not X", "Do not allow:\nX", "0.0.0.0 X",
		"E *", "* E\n*", "* E\n* # X", "* *", "*E*", "_E_", "* .old.test", "*. old.test",
		"“E”", "•E", "E…", "E™",
	}
	wanted   = []string{"a.test", "*.b.test", "c.test:22,80", "bücher.test", "192.0.2.1:5432", "[2001:db8::1]:22"}
	unwanted = []string{"old.test", "*.old.test:22", "192.0.2.9"}
)

func fill(form, entry, other string) string {
	return strings.NewReplacer("REM", "REM", "E", entry, "X", other).Replace(form)
}

func mustParse(t *testing.T, o Options, texts ...string) List {
	t.Helper()
	l, err := Parse(o, texts...)
	if err != nil {
		t.Fatalf("%.200q: %v", texts, err)
	}
	return l
}

func TestPastedListsEqualCleanOnes(t *testing.T) {
	want := mustParse(t, Options{}, wanted...)
	decorate := func(form, separator string) string {
		var lines []string
		for _, entry := range wanted {
			lines = append(lines, fill(form, entry, "old.test"))
		}
		return strings.Join(lines, separator)
	}
	texts := []string{
		decorate("* E", " "), decorate("- E", " "), decorate("* E", ","), decorate("E", "; "),
		"[" + decorate("E", ", ") + "]", "[" + decorate("'E'", ",") + "]",
		"// sites\n[\n" + decorate(`"E", // X`, "\n") + "\n]\n",
	}
	for _, form := range readForms {
		texts = append(texts, decorate(form, "\n"), decorate(form, "\r\n\r\n"))
	}
	for _, text := range texts {
		got := mustParse(t, Options{}, text)
		if !reflect.DeepEqual(got.Set, want.Set) || got.Warnings != nil || !IsList([]byte(text)) {
			t.Errorf("%q means %s, want %s", text, describe(got), describe(want))
		}
	}
}

// Each byte of forms decorates one line. The lines then arrive as a file, folded, as JSON, or as arguments.
func FuzzDecorationOpensNoMore(f *testing.F) {
	all := slices.Concat(readForms, otherForms)
	for i := range all {
		f.Add([]byte{byte(i)}, uint64(i))
		f.Add([]byte{0, byte(i), byte(i), 1}, uint64(i))
	}
	f.Add([]byte("8#1"), uint64(36))
	f.Fuzz(func(t *testing.T, forms []byte, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		var clean, lines []string
		for _, n := range forms {
			entry := wanted[random.IntN(len(wanted))]
			clean = append(clean, entry)
			lines = append(lines, fill(all[int(n)%len(all)], entry, unwanted[random.IntN(len(unwanted))]))
		}
		allowed := mustParse(t, Options{}, clean...).Rules
		file := strings.Join(lines, "\n")
		array, _ := json.Marshal(strings.Split(file, "\n"))
		for _, texts := range [][]string{{file}, {strings.ReplaceAll(file, "\n", " ")}, {string(array)}, lines} {
			for _, o := range []Options{{Host: true}, {Stored: true}} {
				got, _ := Parse(o, texts...) // a refusal opens nothing
				for _, rule := range got.Rules {
					same := func(r policy.GroupEgress) bool { return reflect.DeepEqual(r, rule) }
					if !slices.ContainsFunc(allowed, same) {
						t.Fatalf("%q with %+v opens %v", texts, o, rule)
					}
				}
			}
		}
	})
}

func wantRefusal(t *testing.T, o Options, cause string, texts ...string) {
	t.Helper()
	if _, err := Parse(o, texts...); !strings.Contains(fmt.Sprint(err), cause) {
		t.Errorf("%.60q: got %v, want %q", texts, err, cause)
	}
}

func TestRefusalsNameTheTrueCause(t *testing.T) {
	for cause, texts := range map[string][]string{
		"would open every site": {"a.test *", "- a.test\n*", "1. a.test\n* # old", "* a.test\n*", "*,a.test,*,b.test"},
		"heading or a key":      {"Postgres:\na.test", "a.test\nTODO: more", "allowed-endpoints: >\n a.test:443", `{"allowed": ["a.test"]}`},
		"comment":               {"a.test ; b.test", "/* a.test */", "<!-- a.test -->", "a.test#x", "a.test (old)", "a.test - b.test"},
		"prose":                 {"a.test for packages", "Allowed sites\na.test"},
		"cannot strike out":     {"~a.test", "~~a.test~~"},
		"check box":             {"- [ ] a.test", "[x] a.test"},
		"no table":              {"| a.test | yes |"},
		"link of Markdown":      {"* [a.test](https://a.test)"},
		"as in a diff":          {"- a.test\n+ b.test"},
		"no ranges":             {"203.0.113.1-203.0.113.9"},
		"no named sets":         {"@npm"},
		"variable":              {"${SITE}"},
		"U+201C":                {"“a.test”"},
	} {
		for _, text := range texts {
			wantRefusal(t, Options{}, cause, text)
			if !IsList([]byte(text)) {
				t.Errorf("a file with %q would get the errors of a policy", text)
			}
		}
	}
	wantRefusal(t, Options{}, "would open every site", strings.Fields("* a.test * b.test")...)
	wantRefusal(t, Options{}, "split a comment", strings.Fields("a.test # old.test")...)
}

func TestStoredListKeepsItsCertainEntries(t *testing.T) {
	for text, want := range map[string]string{
		"* a.test\n* b.test":             both,
		"* a.test\n*\n* b.test":          both + "!",
		"a.test ; old.test\nb.test":      both + "!",
		"a.test b.test not old.test":     both + "!",
		"localhost:53/udp a.test b.test": "localhost udp 53, " + both + "!",
	} {
		if got := describe(mustParse(t, Options{Stored: true, Host: true}, text)); got != want {
			t.Errorf("%q means %s, want %s", text, got, want)
		}
	}
}
