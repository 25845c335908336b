package cli

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

func valuesOf(f *pflag.Flag) []string {
	if list, ok := f.Value.(pflag.SliceValue); ok {
		return list.GetSlice()
	}
	return []string{f.Value.String()}
}

// checkFlagValues refuses a flag that has become the value of another, as in `--report $EMPTY --strict`.
func checkFlagValues(flags *pflag.FlagSet) (err error) {
	flags.Visit(func(f *pflag.Flag) {
		for _, value := range valuesOf(f) {
			name, isLong := strings.CutPrefix(value, "--")
			name, _, _ = strings.Cut(name, "=")
			if isLong && flags.Lookup(name) != nil {
				err = fmt.Errorf("--%s needs a value, but --%s follows it", f.Name, name)
			}
		}
	})
	return err
}

// fileName has only endings that are no top-level domains.
var fileName = regexp.MustCompile(`^[\w.-]+\.(txt|list|lst|ya?ml|json|csv|conf)$`)

// checkNoFile refuses the name of a file in place of a list.
func checkNoFile(lists []string) error {
	if i := slices.IndexFunc(lists, fileName.MatchString); i >= 0 {
		return fmt.Errorf(`%s: is taken as a domain name. For the entries of a file, write "$(cat %[1]s)"`, lists[i])
	}
	return nil
}

// strayWord explains a command that was not found, if it stood before the "--".
func strayWord(args []string) string {
	if !slices.Contains(args, "--") {
		return ""
	}
	return fmt.Sprintf("the command begins at %q, the first word that belongs to no flag. Put a list with spaces into quotes", args[0])
}
