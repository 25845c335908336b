package launchers

import (
	"strings"
	"testing"
)

const (
	loadHelp KerfHelp = `Usage: kerf load [OPTIONS] [NAME]

  A text whose line begins with an option of another verb:
  --lockdown is not ours.

Options:
  -k, --kernel TEXT   a text
  -c, --cmdline TEXT  a text
  --entrypoint TEXT   a text that goes on
                      --deny in the next line
  -v, --verbose       a text
`
	startHelp KerfHelp = `Options:
  -a, --attach        a text
  --console TEXT      a text with console=
                      [default: ttyMK0]
  --lockdown [integrity|confidentiality]
                      a text
  --deny TEXT         a text  [default: none]
  --entrypoint TEXT   a text
  --append TEXT       a text
`
)

func TestEachOptionGoesToItsVerb(t *testing.T) {
	for given, want := range map[string]string{
		"-k|vmlinuz|--lockdown|integrity|--entrypoint=/a": "-k|vmlinuz|--entrypoint=/a; --lockdown|integrity",
		"--deny=kcore|-vc|-- sh":                          "-vc|-- sh; --deny=kcore",
		"--append|--x|-kvmlinuz":                          "-kvmlinuz; --append|--x",
		"--unknown=1|-a":                                  "--unknown=1; -a",
	} {
		load, start := DivideKerfOptions(strings.Split(given, "|"), loadHelp, startHelp)
		if got := strings.Join(load, "|") + "; " + strings.Join(start, "|"); got != want {
			t.Errorf("%s gives %s, want %s", given, got, want)
		}
	}
}

func TestDefaultConsole(t *testing.T) {
	withoutDefault := strings.Replace(string(startHelp), "[default: ttyMK0]", "", 1)
	for help, want := range map[KerfHelp]string{startHelp: "ttyMK0", loadHelp: "", KerfHelp(withoutDefault): ""} {
		if got := help.Console(); got != want {
			t.Errorf("got %q, want %q from:\n%s", got, want, help)
		}
	}
}

func TestHasKerfCommand(t *testing.T) {
	for given, want := range map[string]bool{
		"-c|quiet -- sh":   true,
		"--append=-- sh":   true,
		"--append|a -- b":  true,
		`-c|note="a -- b"`: false,
		"--append=--x":     false,
	} {
		if got := HasKerfCommand(strings.Split(given, "|")); got != want {
			t.Errorf("%s gives %t, want %t", given, got, want)
		}
	}
}
