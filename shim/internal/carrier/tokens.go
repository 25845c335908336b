package carrier

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"mknet/internal/crash"
	"mknet/shim/session"
	"mknet/spec/endpoint"
	"mknet/spec/pump"
)

var nextTokenKept = crash.New("shim.next-token-kept")

// ErrRebooted means that the agent asks for the token of its command line again, although a shim
// has replaced that one. The shim never goes back to it, because each process of the child could read it.
var ErrRebooted = errors.New("the child has rebooted, or its mk-agent has lost its state, and the token on its " +
	"command line is used up: stop the child, and boot it with a new token and a new sandbox generation")

// nextSuffix names the file of the next token, beside that of the current one.
const nextSuffix = ".next"

// Tokens holds the token of a sandbox. While it is being replaced, it also holds the next
// one, because the shim cannot know yet which of them the agent has. Both are in files, for
// a shim that is restarted meanwhile.
type Tokens struct {
	path    string
	current pump.Token
	next    *pump.Token
}

// LoadTokens reads the token file at path, and the next token beside it if there is one.
func LoadTokens(path string) (*Tokens, error) {
	current, err := session.LoadToken(path)
	if err != nil {
		return nil, err
	}
	t := &Tokens{path: path, current: current}
	next, err := session.LoadToken(path + nextSuffix)
	switch {
	case err == nil:
		t.next = &next
	case !errors.Is(err, fs.ErrNotExist):
		return nil, err
	}
	return t, nil
}

// candidates returns the tokens to try, the likelier one first. That one also comes last, because a slow agent can
// take it between two tries, from a handshake that has timed out.
func (t *Tokens) candidates() []pump.Token {
	if t.next != nil {
		return []pump.Token{*t.next, t.current, *t.next}
	}
	return []pump.Token{t.current}
}

// rotationMark returns the first bytes of each token that a shim makes for this boot of a sandbox.
// So a later shim knows a replaced token without another file. 224 random bits remain.
func rotationMark(sandbox endpoint.Sandbox) []byte {
	sum := sha256.Sum256([]byte("mknet rotated token\x00" + sandbox.ID + "\x00" + sandbox.Generation))
	return sum[:4]
}

// explain returns the likely cause if the agent has accepted none of our tokens.
func (t *Tokens) explain(err error, sandbox endpoint.Sandbox) error {
	switch {
	case !errors.As(err, new(*session.UnusedTokenError)):
		return fmt.Errorf("%w (shim and agent have different tokens)", err)
	case bytes.HasPrefix(t.current[:], rotationMark(sandbox)):
		return ErrRebooted
	}
	return fmt.Errorf("%w (the token file differs from the child's command line; after a reboot, "+
		"the child needs a new token and a new sandbox generation)", err)
}

// makeNext makes the next token and its file, unless an earlier attempt for this boot has done that.
func (t *Tokens) makeNext(sandbox endpoint.Sandbox) (pump.Token, error) {
	mark := rotationMark(sandbox)
	if t.next == nil || !bytes.HasPrefix(t.next[:], mark) {
		next := session.NewToken()
		copy(next[:], mark)
		if err := session.ReplaceTokenFile(t.path+nextSuffix, next); err != nil {
			return pump.Token{}, err
		}
		nextTokenKept.Here()
		t.next = &next
	}
	return *t.next, nil
}

// isNext reports whether used is the next token.
func (t *Tokens) isNext(used pump.Token) bool { return t.next != nil && *t.next == used }

// commit makes the next token the current one. Call it if the agent holds it.
func (t *Tokens) commit() error {
	if t.next == nil {
		return nil
	}
	if err := os.Rename(t.path+nextSuffix, t.path); err != nil {
		return fmt.Errorf("token file: %w", err)
	}
	t.current, t.next = *t.next, nil
	return nil
}
