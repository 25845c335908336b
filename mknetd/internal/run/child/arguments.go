package child

import (
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"

	"golang.org/x/sys/unix"
)

// cmdlineMark stands for the child's identity and token, in a launcher's arguments and files.
const cmdlineMark = "{cmdline}"

// fileMark stands for a private copy of a file, in which cmdlineMark is replaced.
var fileMark = regexp.MustCompile(`\{file:([^{}]+)\}`)

const maxFileBytes = 1 << 20

// template is a launcher's command with its marks.
type template struct {
	args  []string
	files map[string]string // the text of each fileMark
}

// newTemplate reads the files that the arguments name.
func newTemplate(args []string) (template, error) {
	t := template{args: args, files: map[string]string{}}
	marked := false
	for _, arg := range args[1:] {
		marked = marked || strings.Contains(arg, cmdlineMark)
		for _, found := range fileMark.FindAllStringSubmatch(arg, -1) {
			mark := found[0]
			text, err := readSmallFile(found[1])
			if err != nil {
				return template{}, fmt.Errorf("%s: %w", mark, err)
			}
			t.files[mark] = text
			marked = marked || strings.Contains(text, cmdlineMark)
		}
	}
	if !marked {
		return template{}, errors.New("the launcher has no {cmdline}, so the child would get no token\n" +
			"  -> put it into the kernel command line, for example: -append 'console=ttyS0 {cmdline}'\n" +
			"  -> if that stands in a file, name the file like this: --config-file {file:vm.json}")
	}
	return t, nil
}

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

// fill returns the command for one boot. It puts secret texts into files.
func (t template) fill(cmdline string, files *privateFiles) ([]string, error) {
	replacements := []string{cmdlineMark, cmdline}
	for mark, text := range t.files {
		path, err := files.add(strings.ReplaceAll(text, cmdlineMark, cmdline))
		if err != nil {
			return nil, err
		}
		replacements = append(replacements, mark, path)
	}
	replacer := strings.NewReplacer(replacements...)
	args := []string{t.args[0]}
	for _, arg := range t.args[1:] {
		args = append(args, replacer.Replace(arg))
	}
	args = withoutDefaultNIC(args)
	if !isQEMU(args[0]) { // a program before QEMU, such as sudo, may close our files
		return args, nil
	}
	return args, hideAppend(args, files)
}

// privateFiles are files without a name, which the next process that we start inherits.
type privateFiles struct{ open []*os.File }

// add returns the path at which that process finds the text.
func (p *privateFiles) add(text string) (string, error) {
	fd, err := unix.MemfdCreate("mknet", 0)
	if err != nil {
		return "", os.NewSyscallError("memfd_create", err)
	}
	file := os.NewFile(uintptr(fd), "private file")
	p.open = append(p.open, file)
	_, err = file.WriteString(text)
	return fmt.Sprint("/proc/self/fd/", fd), err
}

func (p *privateFiles) close() {
	for _, file := range p.open {
		file.Close()
	}
}
