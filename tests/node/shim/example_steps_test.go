package shim

import (
	"fmt"
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// With these hooks, a runtime creates the file $REACHED and sends itself $SIGNAL before its statement number $STEP.
const (
	shellHook = `set -T
trap 'if ((BASHPID == $$ && --STEP == 0)); then echo "$BASH_COMMAND" >"$REACHED"; kill -$SIGNAL $$; fi' DEBUG`

	goHook = `package main
import ("os"; "strconv"; "sync/atomic"; "syscall")
var steps atomic.Int64
func step() {
	if strconv.FormatInt(steps.Add(1), 10) == os.Getenv("STEP") {
		os.WriteFile(os.Getenv("REACHED"), []byte("yes"), 0o600)
		signal, _ := strconv.Atoi(os.Getenv("SIGNAL"))
		syscall.Kill(os.Getpid(), syscall.Signal(signal))
	}
}`
)

// buildGoWithHook builds the Go runtime with a call of the hook before each statement.
func buildGoWithHook(t *testing.T) string {
	t.Helper()
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, goExample, nil, 0)
	netlab.Must(t, err)
	hook := &ast.ExprStmt{X: &ast.CallExpr{Fun: ast.NewIdent("step")}}
	for n := range ast.Preorder(file) {
		block, ok := n.(*ast.BlockStmt)
		if !ok {
			continue
		}
		var hooked []ast.Stmt
		for _, statement := range block.List {
			_, isCase := statement.(*ast.CaseClause)
			_, isSelectCase := statement.(*ast.CommClause)
			if !isCase && !isSelectCase {
				hooked = append(hooked, hook)
			}
			hooked = append(hooked, statement)
		}
		block.List = hooked
	}
	var source strings.Builder
	netlab.Must(t, format.Node(&source, positions, file))
	dir := t.TempDir()
	netlab.Must(t, os.WriteFile(dir+"/main.go", []byte(source.String()), 0o600))
	netlab.Must(t, os.WriteFile(dir+"/hook.go", []byte(goHook), 0o600))
	return buildGo(t, dir+"/main.go", dir+"/hook.go")
}

func TestExamplesStartAgainAfterSomeSteps(t *testing.T) {
	interruptSteps(t, shellExample, 13)
	interruptSteps(t, buildGoWithHook(t), 23)
}

// interruptSteps sends each signal at every stride-th step of a life: boot, traffic, SIGTERM and removal.
func interruptSteps(t *testing.T, program string, stride int) {
	if suite.IsLong() {
		stride = 1
	}
	t.Run(filepath.Base(program), func(t *testing.T) {
		n := installedNode(t)
		for _, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM} {
			reached := true
			for step := stride; reached && !t.Failed(); step += stride {
				reached = false
				n.Run(t, fmt.Sprintf("%s at %d", signal, step), func(t *testing.T) {
					reached = newExample(t, n, program).interrupt(t, signal, step)
					if !reached && step == stride {
						t.Error("the hook has sent no signal")
					}
				})
			}
		}
	})
}

// interrupt plays a life with the signal at one step, and then a whole one. It returns false if there is no such step.
func (e *example) interrupt(t *testing.T, signal syscall.Signal, step int) (reached bool) {
	e.start(t, "BASH_ENV="+netlab.WriteFile(t, shellHook), "REACHED="+e.dir+"/reached",
		fmt.Sprintf("STEP=%d", step), fmt.Sprintf("SIGNAL=%d", signal))
	e.waitUntil(t, "the signal or traffic", func() bool { return e.read("reached") != "" || e.online(t) == nil })
	if e.read("reached") == "" {
		e.Signal(syscall.SIGTERM)
	}
	e.waitUntil(t, "the runtime's end", e.Ended)
	if signal == syscall.SIGTERM {
		e.mustHaveLeftNothing(t)
	}
	e.start(t)
	e.waitOnline(t)
	e.mustStop(t)
	return e.read("reached") != ""
}
