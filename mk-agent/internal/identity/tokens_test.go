package identity

import (
	"encoding/base64"
	"encoding/hex"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mknet/shim/session"
	"mknet/spec/pump"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// The private host plays one boot.
func TestMain(m *testing.M) { netlab.Main(m) }

// startAgent returns the Tokens of a new agent. Its command line has the token first.
func startAgent(t *testing.T, first pump.Token, stateDir string) *Tokens {
	t.Helper()
	suite.Root(t)
	return NewTokens(&Cmdline{token: first}, stateDir, slog.New(slog.NewTextHandler(t.Output(), nil)))
}

func wantToken(t *testing.T, when string, tokens *Tokens, want pump.Token, singleUse bool) {
	t.Helper()
	got, err := tokens.Credentials()
	if err != nil || got.Token != want || got.SingleUse != singleUse {
		t.Errorf("%s: right token %t, single use %t, %v", when, got.Token == want, got.SingleUse, err)
	}
}

func TestNextTokenSurvivesTheLossOfAnyPlace(t *testing.T) {
	for name, damage := range map[string]string{
		"nothing":          "true",
		"file removed":     `rm -r "$0"`,
		"file damaged":     `chmod 644 "$0"/*`,
		"directory a file": `rm -r "$0"; touch "$0"`,
		"alias replaced":   "ip link set lo alias mine",
		"key replaced":     "echo 1-2-3-4 > /proc/sys/net/ipv4/tcp_fastopen_key",
	} {
		t.Run(name, func(t *testing.T) {
			first, next, dir := session.NewToken(), session.NewToken(), filepath.Join(t.TempDir(), "state")
			running := startAgent(t, first, dir)
			wantToken(t, "at first", running, first, true)
			netlab.Must(t, running.Keep(next))
			netlab.Run(t, "sh", "-ec", damage, dir)
			wantToken(t, "after a restart", startAgent(t, first, dir), next, false)
			wantToken(t, "without a restart", running, next, false)
		})
	}
}

func TestUsedTokenStaysRefusedIfTheNextIsLost(t *testing.T) {
	first := session.NewToken()
	netlab.Must(t, startAgent(t, first, "").Keep(session.NewToken()))
	netlab.Run(t, "sh", "-ec", "echo 5-6-7-8 > /proc/sys/net/ipv4/tcp_fastopen_key")
	if _, err := startAgent(t, first, "").Credentials(); err == nil || !strings.Contains(err.Error(), "new token") {
		t.Errorf("got %v, want an error with the next step", err)
	}
}

func TestAnotherBootStartsAfresh(t *testing.T) {
	first, other, dir := session.NewToken(), session.NewToken(), t.TempDir()
	netlab.Must(t, startAgent(t, first, dir).Keep(session.NewToken()))
	wantToken(t, "with another command line", startAgent(t, other, dir), other, true)
	netlab.New(t).Do(t, func() { wantToken(t, "in another namespace", startAgent(t, first, ""), first, true) })
}

func TestTokenOfRelease05IsTakenOver(t *testing.T) {
	first, next, dir := pump.Token{1}, session.NewToken(), t.TempDir()
	tokens := startAgent(t, first, dir)
	netlab.Must(t, session.ReplaceTokenFile(dir+"/token-ba122e2658c420c6", next)) // the name that 0.5 gives it
	wantToken(t, "from the file", tokens, next, false)
	wantToken(t, "then without the file", startAgent(t, first, ""), next, false)
}

func TestOnlyRootReadsTheNextToken(t *testing.T) {
	next, dir := session.NewToken(), filepath.Join(t.TempDir(), "state")
	tokens := startAgent(t, session.NewToken(), dir)
	netlab.Run(t, "ip", "link", "set", "lo", "alias", "the owner's text")
	netlab.Must(t, tokens.Keep(next))
	for path, want := range map[string]os.FileMode{dir: 0o700, tokens.path(): 0o600} {
		if info, err := os.Stat(path); err != nil || info.Mode().Perm() != want {
			t.Errorf("%s: %v, %v; want mode %v", path, info, err, want)
		}
	}
	alias := netlab.Run(t, "ip", "link", "show", "lo")
	netlab.Contains(t, alias, "the owner's text "+aliasPrefix)
	for _, plain := range []string{hex.EncodeToString(next[:]), base64.RawURLEncoding.EncodeToString(next[:30])} {
		if strings.Contains(alias, plain) {
			t.Errorf("the alias shows the token: %s", alias)
		}
	}
	_, err := netlab.Try("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", "cat", "/proc/"+secretPath)
	if err == nil || !strings.Contains(err.Error(), "Permission denied") {
		t.Errorf("an ordinary user reads the key: got %v, want a refusal", err)
	}
}

func TestMissingCommandLine(t *testing.T) {
	if _, err := ReadCmdline(t.TempDir() + "/none"); err == nil || !strings.Contains(err.Error(), "mount /proc") {
		t.Errorf("got %v, want the next step", err)
	}
}

// Two handshakes may begin while the token is unused.
func TestTokenIsReplacedOnce(t *testing.T) {
	first, next, dir := session.NewToken(), session.NewToken(), t.TempDir()
	tokens := startAgent(t, first, dir)
	netlab.Must(t, tokens.Keep(next))
	if err := tokens.Keep(session.NewToken()); err == nil {
		t.Error("a second peer has replaced the token")
	}
	netlab.Must(t, tokens.Keep(next))
	wantToken(t, "without a restart", tokens, next, false)
	wantToken(t, "after a restart", startAgent(t, first, dir), next, false)
}
