package carrier

import (
	"errors"
	"fmt"
	"io"
	"os"
	"testing"

	"mknet/shim/session"
	"mknet/spec/endpoint"
	"mknet/spec/pump"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestNextTokenBelongsToOneBoot(t *testing.T) {
	suite.Root(t)
	path := tokenFile(t)
	var tokens *Tokens
	restart := func(sandbox endpoint.Sandbox) pump.Token {
		var err error
		tokens, err = LoadTokens(path)
		netlab.Must(t, err)
		next, err := tokens.makeNext(sandbox)
		netlab.Must(t, err)
		return next
	}
	earlier := restart(endpoint.Sandbox{ID: testSandbox.ID, Generation: "0"})
	next := restart(testSandbox)
	equal(t, "after a restart", restart(testSandbox), next)
	equal(t, "the earlier boot's token counts", tokens.isNext(earlier), false)
	for range 2 {
		netlab.Must(t, tokens.commit())
		equal(t, "current token", tokens.current, next)
	}
	explained := tokens.explain(io.EOF, testSandbox)
	equal(t, "an agent with a used token", explained.Error(), "EOF (shim and agent have different tokens)")
	equal(t, "its cause stays", errors.Is(explained, io.EOF), true)
	for at := range 5 {
		tokens.current = next
		tokens.current[at] ^= 1
		rebooted := errors.Is(tokens.explain(&session.UnusedTokenError{Err: io.EOF}, testSandbox), ErrRebooted)
		equal(t, fmt.Sprint("rebooted with another byte ", at), rebooted, at == 4)
	}

	restart(testSandbox)
	netlab.Must(t, os.Remove(path+nextSuffix))
	equal(t, "commit without the file", errors.Is(tokens.commit(), os.ErrNotExist), true)
	equal(t, "current token after that", tokens.current, next)
	netlab.Must(t, os.Mkdir(path+nextSuffix, 0o700))
	_, err := LoadTokens(path)
	netlab.Contains(t, fmt.Sprint(err), nextSuffix, "not a regular file")
	_, err = (&Tokens{path: path}).makeNext(testSandbox)
	netlab.Contains(t, fmt.Sprint(err), nextSuffix)
}
