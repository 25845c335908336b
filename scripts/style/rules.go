package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

const (
	maxColumns = 120 // a tab is one column
	// longString is the length from which a string literal excuses its line. A message that is cut in two
	// cannot be found with grep.
	longString = 60
)

const (
	hiddenWrite = "the first clause of this condition changes state: give it a line of its own"
	parallel    = "this line assigns several values: write one assignment a line"
	boolMap     = "this map literal hides a branch: write an if"
	engineName  = "this line asks for a container engine: ask for a property in mknetd/internal/traits"
	tooLong     = "this line has more than 120 columns"
)

type finding struct {
	line   int
	advice string
}

// check returns the findings of one file, in the order of their lines. Generated code has none.
func check(path string, source []byte) ([]finding, error) {
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, path, source, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil || ast.IsGenerated(file) {
		return nil, err
	}
	findings := longLines(positions.File(file.Pos()), file, string(source))
	ast.PreorderStack(file, nil, func(node ast.Node, parents []ast.Node) bool {
		if advice := adviceFor(node, parents); advice != "" {
			findings = append(findings, finding{positions.Position(node.Pos()).Line, advice})
		}
		if isCore(path) && namesEngine(node) {
			findings = append(findings, finding{positions.Position(node.Pos()).Line, engineName})
		}
		return true
	})
	slices.SortStableFunc(findings, func(a, b finding) int { return a.line - b.line })
	return findings, nil
}

var corePackages = regexp.MustCompile(`^mknetd/internal/(api|engine|flows|host|ipam|kernel|policy|records|trace)/`)

// isCore reports whether a file must work alike for all callers.
func isCore(path string) bool {
	return corePackages.MatchString(path) && !strings.HasSuffix(path, "_test.go")
}

var engineLiteral = regexp.MustCompile(`^"(docker|podman)-?"$`)

func namesEngine(node ast.Node) bool {
	literal, ok := node.(*ast.BasicLit)
	return ok && engineLiteral.MatchString(literal.Value)
}

// adviceFor returns "" if the node follows the rules.
func adviceFor(node ast.Node, parents []ast.Node) string {
	switch node := node.(type) {
	case *ast.IfStmt:
		if changesState(node.Init) {
			return hiddenWrite
		}
	case *ast.SwitchStmt:
		if changesState(node.Init) {
			return hiddenWrite
		}
	case *ast.TypeSwitchStmt:
		if changesState(node.Init) {
			return hiddenWrite
		}
	case *ast.AssignStmt:
		_, inLoopHeader := parents[len(parents)-1].(*ast.ForStmt) // it has room for only one statement
		if len(node.Rhs) > 1 && !inLoopHeader && !isSwap(node) {
			return parallel
		}
	case *ast.IndexExpr:
		literal, ok := node.X.(*ast.CompositeLit)
		if ok && strings.HasPrefix(types.ExprString(literal.Type), "map[bool]") {
			return boolMap
		}
	}
	return ""
}

// changesState reports whether the first clause of a condition does more than declare variables or set err and ok.
func changesState(clause ast.Stmt) bool {
	assignment, ok := clause.(*ast.AssignStmt)
	if !ok {
		return clause != nil
	}
	if assignment.Tok == token.DEFINE {
		return false
	}
	return slices.ContainsFunc(sortedTexts(assignment.Lhs), func(target string) bool {
		return target != "err" && target != "ok" && target != "_"
	})
}

func isSwap(assignment *ast.AssignStmt) bool {
	return slices.Equal(sortedTexts(assignment.Lhs), sortedTexts(assignment.Rhs))
}

func sortedTexts(expressions []ast.Expr) []string {
	var texts []string
	for _, expression := range expressions {
		texts = append(texts, types.ExprString(expression))
	}
	slices.Sort(texts)
	return texts
}

func longLines(positions *token.File, file *ast.File, source string) []finding {
	excused := map[int]bool{}
	for node := range ast.Preorder(file) {
		literal, ok := node.(*ast.BasicLit)
		if !ok || len(literal.Value) < longString {
			continue
		}
		for line := positions.Line(literal.Pos()); line <= positions.Line(literal.End()); line++ {
			excused[line] = true
		}
	}
	var findings []finding
	for i, text := range strings.Split(source, "\n") {
		directive := strings.HasPrefix(text, "//go:")
		if utf8.RuneCountInString(text) > maxColumns && !excused[i+1] && !directive {
			findings = append(findings, finding{i + 1, tooLong})
		}
	}
	return findings
}
