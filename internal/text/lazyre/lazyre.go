// Package lazyre compiles a regular expression at its first use. Each process of mknetd would otherwise keep the memory
// of all patterns from its start, and two such processes wait beside each child.
package lazyre

import (
	"regexp"
	"sync"
	"testing"
)

// Regexp returns the compiled pattern.
type Regexp func() *regexp.Regexp

// New takes a constant pattern. A test compiles it at once, so that a wrong one cannot reach a user.
func New(pattern string) Regexp {
	compiled := sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
	if testing.Testing() {
		compiled()
	}
	return compiled
}

// MatchString is that of [regexp.Regexp].
func (r Regexp) MatchString(text string) bool { return r().MatchString(text) }
