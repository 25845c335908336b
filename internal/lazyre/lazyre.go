// Package lazyre compiles a regular expression at its first use. One with a class of Unicode takes over 100 KB, which
// each process of mknetd would otherwise keep from its start.
package lazyre

import (
	"regexp"
	"sync"
)

// Matcher returns MatchString of the pattern.
func Matcher(pattern string) func(string) bool {
	compiled := sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
	return func(text string) bool { return compiled().MatchString(text) }
}
