package initrd

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

const (
	// scriptLineBytes is the part of a script's first line that the kernel reads (BINPRM_BUF_SIZE).
	scriptLineBytes = 256
	// maxInterpreters ends a chain of scripts that name each other. The kernel ends it sooner.
	maxInterpreters = 8
)

// addHostProgram adds a program at the host's path, with all that it needs to start.
func (a *Archive) addHostProgram(path string) error {
	path, err := a.addHostPath(path)
	if err != nil {
		return err
	}
	return a.addDependencies(path, path)
}

// addDependencies adds the interpreters and libraries of the host's file source, which the child
// has at target. Any other file than a script, a program or a library needs nothing.
func (a *Archive) addDependencies(source, target string) error {
	if a.options.Append {
		return nil
	}
	return a.addInterpreted(source, target, 0)
}

func (a *Archive) addInterpreted(source, target string, depth int) error {
	if depth > maxInterpreters {
		return fmt.Errorf("the scripts around %q name each other as interpreter\n  -> correct their first lines", source)
	}
	interpreters, err := scriptInterpreters(source)
	if err != nil {
		return err
	}
	if len(interpreters) == 0 {
		return a.addLibraries(source, target)
	}
	for _, name := range interpreters {
		interpreter, err := a.addInterpreter(name)
		if err != nil {
			return fmt.Errorf("interpreter of %q: %w", source, err)
		}
		if err := a.addInterpreted(interpreter.source, interpreter.path, depth+1); err != nil {
			return err
		}
	}
	return nil
}

// addInterpreter returns the entry of the program that the child runs for name.
func (a *Archive) addInterpreter(name string) (*entry, error) {
	if added := a.findAdded(name); added != nil {
		return added, nil
	}
	for _, path := range searchPath(name) {
		if _, err := exec.LookPath(path); err != nil || !filepath.IsAbs(path) {
			continue
		}
		a.warnOfOtherProgram(name, path)
		path, err := a.addHostPath(path)
		if err != nil {
			return nil, err
		}
		return a.tree.find(path), nil
	}
	if found, err := exec.LookPath(name); err == nil && !strings.Contains(name, "/") {
		return nil, fmt.Errorf("the child's PATH does not lead to %q\n  -> name that path in the script's first line", found)
	}
	return nil, fmt.Errorf("this host has no program at %q\n  -> install it, or correct the script's first line",
		searchPath(name))
}

// warnOfOtherProgram warns if env finds name at path in the child, but elsewhere for the user. Only the
// directories count: the python of a virtual environment is a link to the system's, and yet differs.
func (a *Archive) warnOfOtherProgram(name, path string) {
	found, err := exec.LookPath(name)
	if err != nil {
		return
	}
	usersDir, _ := os.Stat(filepath.Dir(found)) // LookPath has just been there
	childsDir, _ := os.Stat(filepath.Dir(path))
	if !os.SameFile(usersDir, childsDir) {
		a.warn("env starts %q in the child, but %q in your PATH: for that one, name it in the script's first line",
			path, found)
	}
}

// scriptInterpreters returns the program on the #! line of an executable file. If that is env, the
// program that env starts follows.
func scriptInterpreters(path string) ([]string, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil || info.Mode()&0o111 == 0 {
		return nil, err
	}
	head := make([]byte, scriptLineBytes)
	n, err := file.ReadAt(head, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	line, _, _ := bytes.Cut(head[:n], []byte("\n"))
	line, isScript := bytes.CutPrefix(line, []byte("#!"))
	// For the kernel, a carriage return is part of the name.
	words := strings.FieldsFunc(string(line), func(r rune) bool { return r == ' ' || r == '\t' })
	if !isScript || len(words) == 0 {
		return nil, nil
	}
	if filepath.Base(words[0]) != "env" {
		return words[:1], nil
	}
	for i := 1; i < len(words); i++ {
		switch word := strings.TrimPrefix(words[i], "-S"); {
		case word == "-u", word == "-C":
			i++ // the option's value
		case word != "" && !strings.HasPrefix(word, "-") && !strings.Contains(word, "="):
			return []string{words[0], word}, nil
		}
	}
	return words[:1], nil
}
