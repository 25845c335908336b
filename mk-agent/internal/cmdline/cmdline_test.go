package cmdline

import (
	"slices"
	"testing"
)

func TestParse(t *testing.T) {
	for _, tt := range []struct {
		text                  string
		parameters, arguments []string
	}{
		{"", nil, nil},
		{" ro\tquiet\n", []string{"ro", "quiet"}, nil},
		{`a="b c" "d e" "f=g h"`, []string{"a=b c", "d e", "f=g h"}, nil},
		{`entry="/app -- x" b`, []string{"entry=/app -- x", "b"}, nil},
		{`a -- sh -c "echo 'x y'" "" -- b`, []string{"a"}, []string{"sh", "-c", "echo 'x y'", "", "--", "b"}},
		{`a"b c"d`, []string{`a"b c"d`}, nil},
		{`size=5" b=1`, []string{`size=5"`, "b=1"}, nil},
	} {
		got := Parse(tt.text)
		if !slices.Equal(got.Parameters, tt.parameters) || !slices.Equal(got.Arguments, tt.arguments) {
			t.Errorf("%s: got %q, want %q and %q", tt.text, got, tt.parameters, tt.arguments)
		}
	}
}

func TestTheLastParameterWins(t *testing.T) {
	line := Parse("root=/dev/a rw rootflags=x=1 root=/dev/b ro -- root=/dev/c rw")
	got := []string{line.Value("root"), line.Value("rootflags"), line.Value("init"), line.Last("ro", "rw")}
	if want := []string{"/dev/b", "x=1", "", "ro"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func FuzzParse(f *testing.F) {
	f.Add(`a="b c" -- " d`)
	f.Fuzz(func(t *testing.T, text string) {
		if line := Parse(text); slices.Contains(line.Parameters, "--") {
			t.Errorf("%q: got %q", text, line)
		}
	})
}
