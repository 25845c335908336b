package docs

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

var (
	helpCommand = regexp.MustCompile(`(?m)^  ([a-z-]+(?: [a-z-]+)?)  +(\S.*)`)
	helpFlag    = regexp.MustCompile(`(?m)^  (?:(-\w), |    )(--[a-z0-9-]+)`)
	// usageOption is the part of a usage line that the column of flags repeats.
	usageOption = regexp.MustCompile(` \[(flags|--?[a-z][^\[\]]*)\](\.\.\.)?`)
)

func TestCommandsPage(t *testing.T) {
	var tables []string
	for _, name := range []string{"mknetd", "mk-shim", "mk-agent"} {
		rows := commandRows(t, netlab.Program(t, name), nil, "")
		tables = append(tables, "## "+name+"\n\n| command | purpose | flags |\n|---|---|---|\n"+rows)
	}
	Section(t, "commands.md", "commands", strings.Join(tables, "\n"))
}

// commandRows returns the row of a command, or the rows of all commands that its help lists.
func commandRows(t *testing.T, program string, path []string, purpose string) string {
	out, err := exec.Command(program, slices.Concat(path, []string{"--help"})...).CombinedOutput()
	netlab.Must(t, err)
	_, help, found := strings.Cut(string(out), "Usage: "+filepath.Base(program)+" ")
	if !found {
		t.Fatalf("the help of %s %q has no usage line:\n%s", program, path, out)
	}
	if !strings.Contains(help, "\nFlags:\n") {
		var rows strings.Builder
		for _, sub := range helpCommand.FindAllStringSubmatch(help, -1) {
			rows.WriteString(commandRows(t, program, slices.Concat(path, strings.Fields(sub[1])), sub[2]))
		}
		return rows.String()
	}

	checkOneDefault(t, help)
	usage, _, _ := strings.Cut(help, "\n")
	usage = strings.ReplaceAll(usageOption.ReplaceAllString(usage, ""), "|", `\|`)
	common := []string{"--help"}
	if filepath.Base(program) == "mknetd" {
		common = append(common, "--config", "--socket")
	}
	var flags []string
	for _, flag := range helpFlag.FindAllStringSubmatch(help, -1) {
		if !slices.Contains(common, flag[2]) {
			flags = append(flags, "`"+strings.TrimPrefix(flag[1]+"/"+flag[2], "/")+"`")
		}
	}
	return fmt.Sprintf("| `%s` | %s | %s |\n", usage, purpose, strings.Join(flags, " "))
}

// checkOneDefault fails if a flag's description states a default, and pflag has appended another one.
func checkOneDefault(t *testing.T, help string) {
	for _, description := range helpFlag.Split(help, -1)[1:] {
		if strings.Count(description, "(default") > 1 || strings.Contains(description, "[])") {
			t.Errorf("a flag has two defaults, or an empty one:%s", description)
		}
	}
}
