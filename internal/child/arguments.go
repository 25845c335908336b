package child

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"mknet/internal/child/launchers"
	"mknet/internal/text/lazyre"
)

// fileMark stands for a private copy of a file, in which the other marks are replaced.
var fileMark = lazyre.New(`\{file:([^{}]+)\}`)

const maxFileBytes = 1 << 20

// template is a launcher's command with its marks.
type template struct {
	args  []string
	files []markedFile
}

type markedFile struct{ mark, text string }

// newTemplate reads the files that the arguments name.
func newTemplate(args []string) (template, error) {
	t := template{args: args}
	for _, arg := range args[1:] {
		for _, found := range fileMark().FindAllStringSubmatch(arg, -1) {
			mark := found[0]
			if slices.ContainsFunc(t.files, func(f markedFile) bool { return f.mark == mark }) {
				continue
			}
			text, err := readSmallFile(found[1])
			if err != nil {
				return template{}, fmt.Errorf("%s: %w", mark, err)
			}
			t.files = append(t.files, markedFile{mark: mark, text: text})
		}
	}
	return t, nil
}

var errNoCmdline = errors.New("the launcher has no {cmdline}, so the child would get no token\n" +
	"  -> put it into the kernel command line, for example: -append 'console=ttyS0 {cmdline}'\n" +
	"  -> if that stands in a file, name the file like this: --config-file {file:vm.json}")

func readSmallFile(path string) (string, error) {
	file, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer file.Close()
	text, err := io.ReadAll(io.LimitReader(file, maxFileBytes+1))
	if len(text) > maxFileBytes {
		return "", fmt.Errorf("has more than %d bytes: name only a configuration file like this", maxFileBytes)
	}
	return string(text), err
}

func (t template) fileTexts() (texts []string) {
	for _, file := range t.files {
		texts = append(texts, file.text)
	}
	return texts
}

func (t template) command() launchers.Command { return launchers.Recognize(t.args, t.fileTexts()) }

// has reports whether the arguments or their files have a mark.
func (t template) has(mark string) bool {
	without := t.with(mark, "")
	return !slices.Equal(t.args, without.args) || !slices.Equal(t.files, without.files)
}

// with returns the template with a value in place of a mark. It leaves ${cid}, ${vhostfd} and ${tap} alone,
// because a launcher may be a shell script with such variables.
func (t template) with(mark, value string) template {
	replacer := strings.NewReplacer(
		"$"+launchers.CIDMark, "$"+launchers.CIDMark,
		"$"+launchers.VhostMark, "$"+launchers.VhostMark,
		"$"+launchers.TapMark, "$"+launchers.TapMark,
		mark, value,
	)
	filled := template{args: []string{t.args[0]}}
	for _, arg := range t.args[1:] {
		filled.args = append(filled.args, replacer.Replace(arg))
	}
	for _, file := range t.files {
		filled.files = append(filled.files, markedFile{mark: file.mark, text: replacer.Replace(file.text)})
	}
	return filled
}

// fill returns the command for one boot. It puts secret texts into files.
func (t template) fill(cmdline string, files *privateFiles) ([]string, error) {
	t = t.with(launchers.CmdlineMark, cmdline)
	for _, file := range t.files {
		path, err := files.add(file.text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file.mark, err)
		}
		t = t.with(file.mark, path)
	}
	t.args = t.command().WithoutDefaultNIC()
	return t.command().WithHiddenCmdline(files.add)
}
