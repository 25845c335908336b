package workload

import (
	"slices"
	"strings"
)

// Environment has variables in the form NAME=VALUE.
type Environment []string

// Get returns the value of a variable, or "".
func (e Environment) Get(name string) string {
	value, _ := e.Lookup(name)
	return value
}

// Lookup also reports whether the variable is set.
func (e Environment) Lookup(name string) (string, bool) {
	for _, variable := range e {
		if value, ok := strings.CutPrefix(variable, name+"="); ok {
			return value, true
		}
	}
	return "", false
}

// With returns a copy in which a variable has this value.
func (e Environment) With(name, value string) Environment {
	hasName := func(variable string) bool { return strings.HasPrefix(variable, name+"=") }
	others := slices.DeleteFunc(slices.Clone(e), hasName)
	return append(others, name+"="+value)
}
