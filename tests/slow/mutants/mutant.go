package main

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// mutant is a change of one token.
type mutant struct {
	at       token.Position
	old, new string
}

func (m mutant) String() string { return fmt.Sprintf("%s %s -> %s", m.at, m.old, m.new) }

func (m mutant) plantIn(text string) string {
	return text[:m.at.Offset] + m.new + text[m.at.Offset+len(m.old):]
}

// site is a token with all its mutants.
type site struct {
	key     string // it has no line number, so a seed draws the same sites after a change of other lines
	mutants []mutant
}

// operators has the replacements of each operator. A comparison gets the other edge, or its opposite.
var operators = map[string][]string{
	"==": {"!="}, "!=": {"=="}, "<": {"<=", ">="}, "<=": {"<", ">"}, ">": {">=", "<="}, ">=": {">", "<"},
	"&&": {"||"}, "||": {"&&"}, "!": {"!!"},
	"+": {"-"}, "-": {"+"}, "*": {"/"}, "/": {"*"}, "%": {"/"}, "++": {"--"}, "--": {"++"}, "+=": {"-="}, "-=": {"+="},
	"&": {"|"}, "|": {"&"}, "&^": {"&"}, "<<": {">>"}, ">>": {"<<"}, "|=": {"&="}, "&=": {"|="},
}

// sites returns the sites in those files of the area that this machine compiles into the product.
func (a area) sites() (all []site, err error) {
	for _, pattern := range a.files {
		files, _ := filepath.Glob(pattern) // a bad pattern matches nothing
		if len(files) == 0 {
			return nil, fmt.Errorf("area %s: no file matches %s; run this in the repository's root", a.name, pattern)
		}
		for _, file := range files {
			found, err := sitesIn(file)
			if err != nil {
				return nil, err
			}
			all = append(all, found...)
		}
	}
	return all, nil
}

func sitesIn(file string) (sites []site, err error) {
	isCompiled, err := build.Default.MatchFile(filepath.Split(file))
	if err != nil || !isCompiled || strings.HasSuffix(file, "_test.go") {
		return nil, err
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	positions := token.NewFileSet()
	tree, err := parser.ParseFile(positions, file, text, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	lines := strings.Split(string(text), "\n")
	seen := map[string]int{}
	for node := range ast.Preorder(tree) {
		pos, old := tokenOf(node)
		at := positions.Position(pos)
		var mutants []mutant
		for _, replacement := range replacements(old) {
			mutants = append(mutants, mutant{at, old, replacement})
		}
		if len(mutants) > 0 {
			line := strings.TrimSpace(lines[at.Line-1])
			seen[line]++
			sites = append(sites, site{fmt.Sprintln(file, line, seen[line]), mutants})
		}
	}
	return sites, nil
}

// tokenOf returns the operator or literal of a node, if it has one.
func tokenOf(node ast.Node) (token.Pos, string) {
	switch n := node.(type) {
	case *ast.BinaryExpr:
		return n.OpPos, n.Op.String()
	case *ast.UnaryExpr:
		if n.Op != token.AND {
			return n.OpPos, n.Op.String()
		}
	case *ast.AssignStmt:
		return n.TokPos, n.Tok.String()
	case *ast.IncDecStmt:
		return n.TokPos, n.Tok.String()
	case *ast.BasicLit:
		return n.ValuePos, n.Value
	}
	return token.NoPos, ""
}

// replacements returns other operators, or the two neighbours of an integer or of a prefix length.
func replacements(old string) (list []string) {
	if n, err := strconv.ParseInt(old, 0, 63); err == nil {
		return []string{fmt.Sprint(n + 1), fmt.Sprint(n - 1)}
	}
	prefix, err := netip.ParsePrefix(strings.Trim(old, `"`))
	if err != nil {
		return operators[old]
	}
	for _, bits := range []int{prefix.Bits() + 1, prefix.Bits() - 1} {
		if other := netip.PrefixFrom(prefix.Addr(), bits); other.IsValid() {
			list = append(list, strconv.Quote(other.String()))
		}
	}
	return list
}
