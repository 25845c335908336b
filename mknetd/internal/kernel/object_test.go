package kernel

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// The test reads the source, because some objects exist only for rare endpoints.
func TestEachObjectHasItsOperations(t *testing.T) {
	positions := token.NewFileSet()
	var objects []*ast.CompositeLit
	err := filepath.WalkDir("../..", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(positions, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		objects = append(objects, objectLiterals(file)...)
		return nil
	})
	if err != nil || len(objects) == 0 {
		t.Fatalf("found %d objects: %v", len(objects), err)
	}
	for _, object := range objects {
		for _, operation := range []string{"Ensure", "Check", "Remove"} {
			if !hasField(object, operation) {
				t.Errorf("%s: the object has no %s; if there is nothing to do, give kernel.NoChange or kernel.NoFaults",
					positions.Position(object.Pos()), operation)
			}
		}
	}
}

func objectLiterals(file *ast.File) (found []*ast.CompositeLit) {
	hasType := func(node ast.Node, name string) bool {
		literal, ok := node.(*ast.CompositeLit)
		return ok && literal.Type != nil && types.ExprString(literal.Type) == name
	}
	ast.PreorderStack(file, nil, func(node ast.Node, parents []ast.Node) bool {
		literal, ok := node.(*ast.CompositeLit)
		if ok && (hasType(literal, "kernel.Object") || hasType(parents[len(parents)-1], "[]kernel.Object")) {
			found = append(found, literal)
		}
		return true
	})
	return found
}

func hasField(literal *ast.CompositeLit, name string) bool {
	return slices.ContainsFunc(literal.Elts, func(element ast.Expr) bool {
		field, ok := element.(*ast.KeyValueExpr)
		return ok && types.ExprString(field.Key) == name && types.ExprString(field.Value) != "nil"
	})
}
