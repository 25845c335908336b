package child

import "testing"

// If an empty row counted, the cleanup would take our own kernel for the user's, and leave it running.
func TestEmptyCmdlineIsNotShown(t *testing.T) {
	for value, want := range map[string]bool{"": false, `""`: false, "quiet": true, `"quiet"`: true} {
		if got := shownCmdline().MatchString("    Cmdline         " + value + "\n    Segments  3\n"); got != want {
			t.Errorf("%q: got %t", value, got)
		}
	}
}
