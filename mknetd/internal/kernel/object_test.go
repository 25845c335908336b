package kernel

import (
	"go/ast"
	"go/types"
	"slices"
	"testing"

	"mknet/tests/lab/source"
)

// The test reads the source, because some objects exist only for rare endpoints.
func TestEachObjectHasItsOperations(t *testing.T) {
	count := 0
	for _, file := range source.ReadAll(t, "..") {
		for _, object := range objectLiterals(file.Tree) {
			count++
			for _, operation := range []string{"Ensure", "Check", "Remove"} {
				if !hasField(object, operation) {
					t.Errorf("%s: a kernel.Object has no %s; if there is nothing to do, give kernel.NoChange or kernel.NoFaults", file.Path, operation)
				}
			}
		}
	}
	if count == 0 {
		t.Error("the test finds no object")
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
