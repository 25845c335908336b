package identity

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"

	"mknet/internal/child/childboot"
	"mknet/mk-agent/internal/cmdline"
	"mknet/shim/session"
	"mknet/spec/endpoint"
	"mknet/spec/pump"
)

// keys are all keys of the kernel command line that begin with "mknet.".
var keys = []string{
	childboot.KeySandbox, childboot.KeyGeneration, childboot.KeyEndpoint,
	childboot.KeyToken, childboot.KeyListen, childboot.KeyAllowCID, childboot.KeyLink,
}

// Cmdline is the identity from the kernel command line. Every process of the child can read
// its token, so that works for one session only: see Tokens.
type Cmdline struct {
	Identity    session.Identity
	Listen      string   // empty: not given
	AllowedCIDs []uint32 // nil: not given
	token       pump.Token
}

// ReadCmdline reads the command line at path, usually /proc/cmdline.
func ReadCmdline(path string) (*Cmdline, error) {
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("kernel command line: %w (mount /proc, or give an identity file)", err)
	}
	if err != nil {
		return nil, fmt.Errorf("kernel command line: %w", err)
	}
	c, err := parseCmdline(string(b))
	if err != nil {
		return nil, fmt.Errorf("kernel command line: %w", err)
	}
	return c, nil
}

// parseCmdline reads our keys up to "--": later words are arguments of init. Errors never
// show a token.
func parseCmdline(s string) (*Cmdline, error) {
	if len(s) > maxFileBytes {
		return nil, fmt.Errorf("is longer than %d bytes", maxFileBytes)
	}
	values := map[string]string{}
	for _, word := range cmdline.Parse(s).Parameters {
		key, value, _ := strings.Cut(word, "=")
		if !strings.HasPrefix(key, "mknet.") {
			continue
		}
		if !slices.Contains(keys, key) {
			return nil, fmt.Errorf("unknown key %q (known: %s)", key, strings.Join(keys, ", "))
		}
		if _, twice := values[key]; twice {
			return nil, fmt.Errorf("%s is given twice", key)
		}
		values[key] = strings.Trim(value, `"`)
	}
	if len(values) == 0 {
		return nil, fmt.Errorf("has no %s: add it, or give an identity file (--identity)", childboot.KeySandbox)
	}
	c := &Cmdline{Listen: values[childboot.KeyListen]}
	c.Identity.Sandbox = endpoint.Sandbox{ID: values[childboot.KeySandbox], Generation: values[childboot.KeyGeneration]}
	if err := c.Identity.Sandbox.Validate(); err != nil {
		return nil, fmt.Errorf("%s and %s: %w", childboot.KeySandbox, childboot.KeyGeneration, err)
	}
	if v := values[childboot.KeyEndpoint]; v != "" {
		g, err := endpoint.ParseGeneration(v)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", childboot.KeyEndpoint, err)
		}
		c.Identity.Endpoint = g
	}
	if len(values[childboot.KeyToken]) != 2*pump.TokenBytes {
		return nil, fmt.Errorf("%s: must have %d hexadecimal digits", childboot.KeyToken, 2*pump.TokenBytes)
	}
	var err error
	if c.token, err = pump.ParseToken([]byte(values[childboot.KeyToken])); err != nil {
		return nil, fmt.Errorf("%s: %w", childboot.KeyToken, err)
	}
	if list, ok := values[childboot.KeyAllowCID]; ok {
		c.AllowedCIDs, err = parseCIDs(list)
	}
	if err != nil {
		return nil, err
	}
	return c, nil
}

func parseCIDs(list string) ([]uint32, error) {
	var cids []uint32
	for word := range strings.SplitSeq(list, ",") {
		cid, err := strconv.ParseUint(word, 10, 32)
		if err != nil {
			return nil, fmt.Errorf("%s: must be numbers with commas between them, such as 2,3", childboot.KeyAllowCID)
		}
		cids = append(cids, uint32(cid))
	}
	return cids, nil
}
