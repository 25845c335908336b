// Command style checks that Go code is written out, so that a reviewer sees each change of state.
// CONTRIBUTING.md has the rules. They hold for each new or changed line, and for all
// lines of the packages in scope.go.
//
// usage: go run ./scripts/style [PATH...]   at the top of the repository; checks all lines below each PATH
//
// exit:  0 no finding, 1 findings, 2 it cannot read the code
package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

func main() {
	count, err := run(os.Args[1:])
	if err != nil {
		fmt.Fprintln(os.Stderr, "style:", err)
		os.Exit(2)
	}
	if count > 0 {
		os.Exit(1)
	}
}

func run(paths []string) (count int, err error) {
	if len(paths) > 0 {
		return report(os.Stdout, scope{whole: paths})
	}
	checked, err := changedSince(baseline)
	// A source archive has no history. CI sets MKNET_REQUIRE, and so never checks less.
	if errors.Is(err, errNoHistory) && os.Getenv("MKNET_REQUIRE") == "" {
		fmt.Fprintf(os.Stderr, "style: only the packages in scripts/style/scope.go are checked: %v\n", err)
	} else if err != nil {
		return 0, err
	}
	checked.whole = append(checked.whole, writtenOut...)
	return report(os.Stdout, checked)
}

// report prints the findings within a scope, and counts them.
func report(out io.Writer, checked scope) (count int, err error) {
	for _, path := range checked.whole {
		if _, err := os.Stat(path); err != nil {
			return 0, err
		}
	}
	files, err := goFiles()
	if err != nil {
		return 0, err
	}
	for _, path := range files {
		source, err := os.ReadFile(path)
		if err != nil {
			return 0, err
		}
		findings, err := check(path, source)
		if err != nil {
			return 0, err
		}
		for _, f := range findings {
			if checked.has(path, f.line) {
				fmt.Fprintf(out, "%s:%d: %s\n", path, f.line, f.advice)
				count++
			}
		}
	}
	return count, nil
}

// goFiles lists the Go files below the working directory, without built ones and test data.
func goFiles() ([]string, error) {
	var files []string
	err := filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains([]string{".git", "bin", "testdata"}, entry.Name()):
			return filepath.SkipDir
		case entry.Type().IsRegular() && strings.HasSuffix(path, ".go"):
			files = append(files, path)
		}
		return nil
	})
	return files, err
}
