package gitconfig

import (
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"testing"

	"mknet/tests/lab/suite"
)

var pieces = []string{
	"[core]\n", "[branch \"a\"]\n", "[branch \"a\\\"]\n", "[branch.a]\n", "[Core]", "[submodule \"s\"]\n", "[include]\n",
	"\tmerge = x\n", "\tmerge = x\\\n", "\tmerge = \"x\n",
	"\tpager = evil\n", "pager=evil\n", "\tupdate = !evil\n", "\turl = ext::evil\n",
	"\turl = -evil\n", "\turl = https://a.test/b\n", "\tremote = evil\n",
	"\tworktree = evil\n", "# note\\\n", "; note\n", "\r", "\n", " ", "\xef\xbb\xbf",
}

// git itself judges the results, for all that a job can put together from some pieces.
func TestNoProgramGetsThrough(t *testing.T) {
	suite.Needs(t, "git")
	const users = "[core]\n\tbare = false\n[branch \"a\"]\n\tmerge = old\n"
	judge := Judge{MayCheckOut: func(string) bool { return false }}
	path := t.TempDir() + "/config"
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		text := users
		for range 8 {
			text += pieces[random.IntN(len(pieces))]
		}
		disarmed, _ := judge.Disarm(text)
		merged := judge.Merge(users, users, text).Text
		for _, result := range []string{disarmed, merged} {
			if err := os.WriteFile(path, []byte(result), 0o600); err != nil {
				t.Fatal(err)
			}
			said, err := exec.Command("git", "config", "--list", "--file", path).CombinedOutput()
			if err != nil || strings.Contains(string(said), "evil") || !strings.Contains(string(said), "core.bare=false") {
				t.Fatalf("%q became %q, and git says: %v\n%s", text, result, err, said)
			}
		}
	}
}

func TestMergeKeepsTheUsersChanges(t *testing.T) {
	const first = "[remote \"o\"]\n\turl = u\n[branch \"old\"]\n\tremote = o\n"
	const last = "[remote \"o\"]\n\turl = other\n[branch \"new\"]\n\tremote = o\n"
	got := Judge{}.Merge("# mine\n"+first+"[alias]\n\ts = status", first, last)
	const want = "# mine\n[remote \"o\"]\n\turl = u\n[alias]\n\ts = status\n[branch \"new\"]\n\tremote = o\n"
	if got.Text != want || strings.Join(got.Refused, " ") != "remote.o.url" {
		t.Errorf("got %+v", got)
	}
}
