package shellwords

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestCommand(t *testing.T) {
	for text, want := range map[string][]string{
		"tar c /results":            {"tar", "c", "/results"},
		`busybox sh -c 'a | b; $c'`: {"busybox", "sh", "-c", "a | b; $c"},
		` a  "b c"d\ e '' --f=g `:   {"a", "b cd e", "", "--f=g"},
		"a | b":                     nil,
		"A=1 b":                     nil,
		"exit 3":                    nil,
		`echo "$HOME"`:              nil,
		"ls *.go":                   nil,
		"a\nb":                      nil,
		"echo 'open":                nil,
	} {
		if want == nil {
			want = []string{"/bin/sh", "-c", text}
		}
		if got, err := Command(text); err != nil || !slices.Equal(got, want) {
			t.Errorf("%q: got %q, %v, want %q", text, got, err, want)
		}
	}
	if _, err := Command(" \n"); err == nil {
		t.Error("an empty command is accepted")
	}
}

// FuzzJoin compares with a real shell.
func FuzzJoin(f *testing.F) {
	f.Add("exit", "it's")
	f.Add("A=1", "a\nb\xff")
	f.Add("", "$(touch x)")
	f.Fuzz(func(t *testing.T, first, second string) {
		words := []string{first, second}
		if strings.Contains(first+second, "\x00") {
			return
		}
		text := Join(words)
		if got, err := Command(text); err != nil || !slices.Equal(got, words) {
			t.Errorf("%q: got %q, %v", text, got, err)
		}
		out, err := exec.Command("sh", "-c", `printf '%s\0' `+text).Output()
		if err != nil || string(out) != first+"\x00"+second+"\x00" {
			t.Errorf("%q: the shell reads %q, %v", text, out, err)
		}
	})
}
