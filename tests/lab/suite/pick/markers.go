package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// targets has the names of a package's tests for each target of the Makefile.
type targets map[string][]string

var (
	testName   = regexp.MustCompile(`^(Test|Fuzz|Example)($|[^a-z])`)
	markerName = regexp.MustCompile(`^suite\.(Slow|Sweep|Quick|Attack|Package)$`)
)

// readTrees reads the packages that DIR/... matches, for each of the directories.
func readTrees(roots ...string) (map[string]targets, error) {
	all := map[string]targets{}
	for _, root := range roots {
		err := filepath.WalkDir(root, func(dir string, d fs.DirEntry, err error) error {
			if err != nil || !d.IsDir() {
				return err
			}
			_, noModule := os.Stat(dir + "/go.mod")
			if dir != root && (noModule == nil || d.Name() == "bin" || d.Name() == "testdata" || d.Name()[0] == '.') {
				return fs.SkipDir
			}
			all[filepath.Clean(dir)], err = readPackage(dir)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

// readPackage leaves out the files behind a build tag: the target that sets the tag runs them.
func readPackage(dir string) (targets, error) {
	pkg, err := build.ImportDir(dir, 0)
	if err != nil && !errors.As(err, new(*build.NoGoError)) {
		return nil, err
	}
	marked := map[string][]string{}
	for _, name := range slices.Concat(pkg.TestGoFiles, pkg.XTestGoFiles) {
		if err := readFile(filepath.Join(dir, name), marked); err != nil {
			return nil, err
		}
	}
	ofPackage := marked["TestMain"]
	delete(marked, "TestMain")
	found := targets{}
	for test, own := range marked {
		// Each test has one home, and attack comes on top of that.
		all := slices.Concat(own, ofPackage, []string{"test"})
		home := all[slices.IndexFunc(all, func(target string) bool { return target != "attack" })]
		found[home] = append(found[home], test)
		if slices.Contains(all, "attack") {
			found["attack"] = append(found["attack"], test)
		}
	}
	return found, nil
}

// readFile adds each test to marked, with the targets that its markers name.
func readFile(path string, marked map[string][]string) error {
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, path, nil, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	testOf := map[ast.Expr]string{} // for the calls that a test function makes itself
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			if n.Recv != nil || !testName.MatchString(n.Name.Name) {
				break
			}
			marked[n.Name.Name] = nil
			for _, s := range n.Body.List {
				if s, ok := s.(*ast.ExprStmt); ok {
					testOf[s.X] = n.Name.Name
				}
			}
		case *ast.CallExpr:
			if name := types.ExprString(n.Fun); !markerName.MatchString(name) {
				break
			} else if test := testOf[n]; test == "" {
				err = fmt.Errorf("%s: %s has no effect here: call it in the test function itself", positions.Position(n.Pos()), name)
			} else {
				marked[test] = append(marked[test], named(name, n.Args)...)
			}
		}
		return true
	})
	return err
}

// named returns the targets that a marker names.
func named(marker string, args []ast.Expr) (names []string) {
	switch marker {
	case "suite.Quick":
		return []string{"test"}
	case "suite.Slow":
		return []string{"test-slow"}
	case "suite.Sweep":
		return []string{"sweep"}
	case "suite.Attack":
		return []string{"attack"}
	}
	for _, arg := range args {
		names = append(names, strings.Trim(types.ExprString(arg), `"`))
	}
	return names
}
