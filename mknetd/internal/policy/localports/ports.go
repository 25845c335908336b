// Package localports has the ports of localhost in a job's list, and the calls by which mknetd changes them.
//
// The job's own process has the relay (package run/jobports), so that connections outlast a restart of mknetd.
package localports

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"mknet/internal/linux/loopback"
	"mknet/spec/api"
)

// Auto is the value of -p that publishes each port on which the command listens.
const Auto = "auto"

// IsAuto reports whether a value of -p is Auto.
func IsAuto(word string) bool { return strings.EqualFold(strings.TrimSpace(word), Auto) }

// Set is the meaning of an api.LocalPorts.
type Set struct {
	Ports []loopback.Port
	Auto  bool
}

// Parse reads ports, and removes duplicates.
func Parse(text api.LocalPorts) (s Set, _ error) {
	var all []loopback.Port
	for _, port := range text.Localhost {
		if port == 0 {
			return s, errors.New("localhost:0: the port must be from 1 to 65535")
		}
		all = append(all, loopback.Port{Host: port, Inside: port})
	}
	for _, word := range text.Published {
		if IsAuto(word) {
			s.Auto = true
			continue
		}
		more, err := loopback.ParsePublished(word)
		if err != nil {
			return s, fmt.Errorf("published port %.80q: %w", word, err)
		}
		all = append(all, more...)
		if len(all) > 1<<16 {
			return s, errors.New("published: these are more ports than a host has")
		}
	}
	seen := map[loopback.Port]bool{}
	for _, port := range all {
		if !seen[port] {
			seen[port] = true
			s.Ports = append(s.Ports, port)
		}
	}
	return s, nil
}

// Plus returns the ports of both sets.
func (s Set) Plus(more Set) (Set, error) {
	return Set{Ports: slices.Concat(s.Ports, more.Without(s).Ports), Auto: s.Auto || more.Auto}, nil
}

// Minus fails if s lacks one of the ports.
func (s Set) Minus(gone Set) (Set, error) {
	absent := gone.Without(s).Text()
	switch {
	case !IsEmpty(absent) && s.Auto && !gone.Auto:
		return s, fmt.Errorf("%s is not in the list. If -p auto has opened it, revoke that", Words(absent))
	case !IsEmpty(absent):
		return s, fmt.Errorf("%s is not open", Words(absent))
	}
	return s.Without(gone), nil
}

// Without is Minus without its check.
func (s Set) Without(gone Set) Set {
	isGone := map[loopback.Port]bool{}
	for _, port := range gone.Ports {
		isGone[port] = true
	}
	ports := slices.DeleteFunc(slices.Clone(s.Ports), func(port loopback.Port) bool { return isGone[port] })
	return Set{Ports: ports, Auto: s.Auto && !gone.Auto}
}

// Text is the inverse of Parse.
func (s Set) Text() (text api.LocalPorts) {
	for _, port := range s.Ports {
		if port.Published {
			text.Published = append(text.Published, loopback.FormatPublished(port))
		} else {
			text.Localhost = append(text.Localhost, port.Host)
		}
	}
	if s.Auto {
		text.Published = append(text.Published, Auto)
	}
	return text
}

// Equal reports whether two valid texts name the same ports.
func Equal(a, b api.LocalPorts) bool {
	one, _ := Parse(a)
	other, _ := Parse(b)
	return IsEmpty(one.Without(other).Text()) && IsEmpty(other.Without(one).Text())
}

// IsEmpty reports whether a text names no port.
func IsEmpty(text api.LocalPorts) bool { return len(text.Localhost)+len(text.Published) == 0 }

// Words returns ports as the arguments of `mknetd policy allow`.
func Words(text api.LocalPorts) string {
	var words []string
	for _, port := range text.Localhost {
		words = append(words, fmt.Sprint("localhost:", port))
	}
	for _, port := range text.Published {
		words = append(words, "-p", port)
	}
	return strings.Join(words, " ")
}
