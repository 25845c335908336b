package doctor

import (
	"go/ast"
	"slices"
	"strings"
	"testing"

	"mknet/tests/lab/source"
)

func TestEachCheckIsListed(t *testing.T) {
	mentions := map[string]int{}
	var declared []string
	for _, file := range source.ReadAll(t, ".") {
		for node := range ast.Preorder(file.Tree) {
			switch node := node.(type) {
			case *ast.Ident:
				mentions[node.Name]++
			case *ast.FuncDecl:
				declared = append(declared, node.Name.Name)
			}
		}
	}
	for _, name := range declared {
		if strings.HasPrefix(name, "check") && mentions[name] == 1 {
			t.Errorf("%s never runs: add it to checks in doctor.go", name)
		}
	}
	for _, name := range slices.Concat(needDaemon, needConfig, needCapabilities, onRequest) {
		if !slices.Contains(Names(), name) {
			t.Errorf("needDaemon, needConfig, needCapabilities or onRequest has %q, but checks has not", name)
		}
	}
}
