// Package source reads Go code, for tests which demand that a table or a switch is complete.
// Reflection cannot list constants.
package source

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
)

// File is a parsed Go file. Its methods end the test if they find nothing.
type File struct {
	t    testing.TB
	Path string
	Tree *ast.File
}

// Read parses a file.
func Read(t testing.TB, path string) File {
	t.Helper()
	tree, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	return File{t, path, tree}
}

// ReadAll parses the files below a directory, without tests.
func ReadAll(t testing.TB, dir string) (files []File) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go") {
			files = append(files, Read(t, path))
		}
		return err
	})
	if err != nil || len(files) == 0 {
		t.Fatalf("%s has %d Go files: %v", dir, len(files), err)
	}
	return files
}

// Constants returns all names of the const blocks that begin with this type.
func (f File) Constants(typeName string) (names []string) {
	f.t.Helper()
	for _, declaration := range f.Tree.Decls {
		block, ok := declaration.(*ast.GenDecl)
		if !ok || block.Tok != token.CONST {
			continue
		}
		first := block.Specs[0].(*ast.ValueSpec)
		if first.Type == nil || types.ExprString(first.Type) != typeName {
			continue
		}
		for _, line := range block.Specs {
			for _, name := range line.(*ast.ValueSpec).Names {
				names = append(names, name.Name)
			}
		}
	}
	if len(names) == 0 {
		f.t.Fatalf("%s has no constants of type %s", f.Path, typeName)
	}
	return names
}

// Uses reports whether the function or variable called user has an expression such as "Ping" or "wire.Ping".
func (f File) Uses(user, expression string) bool {
	f.t.Helper()
	for node := range ast.Preorder(f.declaration(user)) {
		if e, ok := node.(ast.Expr); ok && types.ExprString(e) == expression {
			return true
		}
	}
	return false
}

func (f File) declaration(name string) ast.Node {
	f.t.Helper()
	for node := range ast.Preorder(f.Tree) {
		if function, ok := node.(*ast.FuncDecl); ok && function.Name.Name == name {
			return node
		}
		if variable, ok := node.(*ast.ValueSpec); ok && variable.Names[0].Name == name {
			return node
		}
	}
	f.t.Fatalf("%s does not declare %s", f.Path, name)
	return nil
}
