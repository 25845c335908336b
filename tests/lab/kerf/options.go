package kerf

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/pflag"
)

// option is an option of a verb, as its help shows it: "-k, --kernel TEXT", or "--static" for a flag.
type option struct{ usage, fallback string }

func options(usages ...string) (list []option) {
	for _, usage := range usages {
		list = append(list, option{usage: usage})
	}
	return list
}

func newFlags(list []option) *pflag.FlagSet {
	flags := pflag.NewFlagSet("kerf", pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	for _, o := range list {
		short, long, _ := strings.Cut(o.usage, "--")
		letter := strings.Trim(short, "-, ")
		if name, _, takesValue := strings.Cut(long, " "); takesValue {
			flags.StringP(name, letter, o.fallback, "")
		} else {
			flags.BoolP(name, letter, false, "")
		}
	}
	return flags
}

// help has the layout of the library click. Its text also names options, even at the start of a line, and a long
// usage has its line to itself.
func help(name string, v verb) string {
	const usageColumns = 30
	margin := "\n" + strings.Repeat(" ", usageColumns+4)
	text := fmt.Sprintf("Usage: kerf %s [OPTIONS] [NAME]\n\n  %s\n\nOptions:\n", name, v.about)
	for _, o := range v.options {
		text += fmt.Sprintf("  %-*s  ", usageColumns, o.usage)
		if len(o.usage) > usageColumns {
			text = strings.TrimRight(text, " ") + margin
		}
		text += "The mock does not explain this, nor" + margin + "--help"
		if o.fallback != "" {
			text += margin + "[default: " + o.fallback + "]"
		}
		text += "\n"
	}
	return text
}
