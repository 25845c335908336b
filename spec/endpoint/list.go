package endpoint

import (
	"errors"
	"slices"
)

// List is the JSON text of an allow list, see "Lists" in spec/api.md. Empty means none. In JSON it is an object,
// not a string.
type List string

// featureDenials is in Needs, because a mknetd that ignored Denied would open its entries.
const featureDenials = "denials"

// MarshalJSON writes the text as it is.
func (l List) MarshalJSON() ([]byte, error) { return Policy(l).MarshalJSON() }

// UnmarshalJSON takes any object. mknetd checks the entries.
func (l *List) UnmarshalJSON(text []byte) error {
	if err := (*Policy)(l).UnmarshalJSON(text); err != nil {
		return errors.New(`a list must be an object, such as {"entries": ["example.org"]}`)
	}
	return nil
}

// SetDenied sets Denied, and Needs with it. The egress rules of p match the packets that no rule may allow.
func (e *Endpoint) SetDenied(p Policy) {
	e.Denied = p
	e.Needs = slices.DeleteFunc(slices.Clone(e.Needs), func(name string) bool { return name == featureDenials })
	if p != "" {
		e.Needs = append(e.Needs, featureDenials)
	}
}
