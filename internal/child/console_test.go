package child

import (
	"strings"
	"testing"
)

func TestLastWordsKeepTheCauseOfAPanic(t *testing.T) {
	const cause = "[    5.1] Kernel panic - not syncing: Out of memory"
	for _, traceLines := range []int{0, lastWordsLines - 1, lastWordsLines, 3 * lastWordsLines} {
		c, err := newConsole(nil)
		if err != nil {
			t.Fatal(err)
		}
		output := strings.Repeat("boot\r\n", 100) + cause + "\r\n" + strings.Repeat(" trace+0x1/0x2\r\n", traceLines)
		if _, err := c.file.WriteString(output); err != nil {
			t.Fatal(err)
		}
		c.started()
		if err := c.finish(t.Context()); err != nil {
			t.Fatal(err)
		}
		got := c.lastWords()
		if strings.Count(got, cause) != 1 || strings.Count(got, "\n  | ") > lastWordsLines+2 {
			t.Errorf("a trace of %d lines: got%s", traceLines, got)
		}
	}
}
