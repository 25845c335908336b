// Package source reads Go code, for tests which demand that a table or a switch is complete.
// Reflection cannot list constants.
package source

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"testing"
)

// File is a parsed Go file. Its methods end the test if they find nothing.
type File struct {
	t    testing.TB
	path string
	tree *ast.File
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

// Constants returns all names of the const blocks that begin with this type.
func (f File) Constants(typeName string) (names []string) {
	f.t.Helper()
	for _, declaration := range f.tree.Decls {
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
		f.t.Fatalf("%s has no constants of type %s", f.path, typeName)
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
	for node := range ast.Preorder(f.tree) {
		if function, ok := node.(*ast.FuncDecl); ok && function.Name.Name == name {
			return node
		}
		if variable, ok := node.(*ast.ValueSpec); ok && variable.Names[0].Name == name {
			return node
		}
	}
	f.t.Fatalf("%s does not declare %s", f.path, name)
	return nil
}
