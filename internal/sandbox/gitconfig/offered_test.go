package gitconfig

import "testing"

func TestOfferedSettingsAreNoChangeOfTheJob(t *testing.T) {
	const (
		core    = "[core]\n\tbare = false\n"
		offered = "[branch \"a\"]\n\tmerge = x\n"
		changed = "[branch \"a\"]\n\tmerge = y\n"
		own     = "[branch \"b\"]\n\tmerge = z\n"
	)
	for _, c := range []struct{ name, users, last, want string }{
		{"git has missed them", core + offered, core + own, core + offered + own},
		{"git has kept them", core + offered, core + own + offered, core + offered + own},
		{"the user has removed them", core, core + offered + own, core + own},
		{"the user has changed them", core + changed, core + offered + own, core + changed + own},
		{"the job has changed them", core + offered, core + changed, core + changed},
	} {
		got := Judge{}.Merge(c.users, WithOffered(core, offered, c.last), c.last)
		if got.Text != c.want || len(got.Refused) > 0 {
			t.Errorf("%s: got %+v, want %q", c.name, got, c.want)
		}
	}
}
