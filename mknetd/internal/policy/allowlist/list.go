// Package allowlist reads the short form of egress rules, such as "example.org, example.net:80,443".
// Every command and every integration that takes such a list uses this package, so all take the same.
package allowlist

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"mknet/spec/policy"
	"mknet/spec/textfile"
)

// Options say where a list is used.
type Options struct {
	Private bool // all names may have private addresses
	Host    bool // the caller can open List.HostPorts; otherwise localhost is an ordinary name
}

// List is the meaning of some entries.
type List struct {
	Rules     []policy.GroupEgress // one for each peer and range of ports; SecurityGroupSpec.Allowing joins them
	HostPorts []uint16             // TCP ports of the host's loopback
	Warnings  []string             // entries that may not mean what their writer thinks
}

const (
	// maxRules is far more than a policy holds. It only bounds the work for a huge text.
	maxRules = 32768
	// maxHostPorts is low, because each port takes a socket for each family.
	maxHostPorts = 256
)

var (
	comment    = regexp.MustCompile(`(^|\s)#.*`)
	commaInURL = regexp.MustCompile(`://(\S*\?\S*[,;]\S|[^\s/@,;]*:\d*[^\s\d/@,;\]][^\s/@]*[,;][^\s/]*@)`)
	// morePorts matches the word behind the comma in "example.org:80,443".
	morePorts = regexp.MustCompile(`^:?\d+(-\d+)?(/[A-Za-z]+)*$`)
)

// Parse reads texts whose entries are separated by commas, spaces or lines. '#' begins a comment.
// One faulty entry fails the whole list.
func Parse(o Options, texts ...string) (List, error) {
	var l List
	for _, text := range texts {
		if len(text) > textfile.MaxBytes {
			return List{}, fmt.Errorf("a list has at most %d bytes", textfile.MaxBytes)
		}
		lines := strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(textfile.Decode([]byte(text))), "\n")
		var array []string // programs and templates write JSON into annotations and labels
		if json.Unmarshal([]byte(strings.Join(lines, "\n")), &array) == nil && array != nil {
			lines = array
		}
		for i, line := range lines {
			if err := l.addLine(o, line); err != nil && len(lines) > 1 {
				return List{}, fmt.Errorf("line %d: %w", i+1, err)
			} else if err != nil {
				return List{}, err
			}
		}
	}
	return l, nil
}

func (l *List) addLine(o Options, line string) error {
	line = strings.TrimPrefix(strings.TrimSpace(comment.ReplaceAllString(line, "")), "- ")
	if line == "---" { // of YAML
		return nil
	}
	if commaInURL.MatchString(line) { // the text is not quoted, because it may be a password
		return errors.New("a comma in the password or query of a URL could begin another entry: write only the site, or put a space behind the URL")
	}
	words := strings.FieldsFunc(line, func(c rune) bool { return strings.ContainsRune(`,;"'`, c) || unicode.IsSpace(c) })
	for len(words) > 0 {
		n := 1
		for n < len(words) && morePorts.MatchString(words[n]) {
			n++
		}
		e, err := parseEntry(words[0], words[1:n])
		if err == nil {
			err = l.add(o, e)
		}
		if err != nil {
			return fmt.Errorf("%.80q: %w", withoutSecrets(strings.Join(words[:n], ",")), err)
		}
		words = words[n:]
	}
	return nil
}

func (l *List) add(o Options, e entry) error {
	if e.warning != "" {
		l.Warnings = append(l.Warnings, e.warning)
	}
	if o.Host && e.peer.CIDR.IsSingleIP() && (e.isHost() && e.defaultPort || e.peer.CIDR.Addr().IsUnspecified()) {
		return errors.New("for a server of this host, write localhost:PORT")
	}
	e.peer.Private = e.peer.Domain != "" && (o.Private || e.peer.Private)
	for _, s := range e.services {
		if o.Host && e.isHost() && !e.defaultPort && (s.protocol == policy.TCP || s.protocol == policy.TLS) {
			if err := l.OpenHost(s.ports); err != nil {
				return err
			}
			continue
		}
		rule := policy.GroupEgress{To: []policy.Peer{e.peer}, Protocol: s.protocol}
		if s.protocol != policy.ICMP {
			rule.Ports = []policy.PortRange{s.ports}
		}
		if l.Rules = append(l.Rules, rule); len(l.Rules) > maxRules {
			return fmt.Errorf("the list is too long: a policy has at most %d names", policy.MaxDomains)
		}
	}
	return nil
}

// OpenHost adds to HostPorts.
func (l *List) OpenHost(ports policy.PortRange) error {
	for port := int(ports.From); port <= int(ports.To); port++ {
		if at, found := slices.BinarySearch(l.HostPorts, uint16(port)); !found {
			l.HostPorts = slices.Insert(l.HostPorts, at, uint16(port))
		}
		if len(l.HostPorts) > maxHostPorts {
			return fmt.Errorf("at most %d ports of the host can be opened", maxHostPorts)
		}
	}
	return nil
}

// policyLine matches a line of YAML or JSON with a key. No entry has a colon without a port, or a brace.
var policyLine = regexp.MustCompile(`(?m)^[^#\n]*([{}]|[^:#\n]:(\s|$))`)

// IsList tells a file with a list from one with a policy. A file without an entry is no list.
func IsList(file []byte) bool {
	return !policyLine.MatchString(textOf(file)) && !IsEmpty(file)
}

// IsEmpty reports whether a file has only comments and white space.
func IsEmpty(file []byte) bool {
	return strings.TrimSpace(comment.ReplaceAllString(textOf(file), "")) == ""
}

func textOf(file []byte) string { return strings.ReplaceAll(textfile.Decode(file), "\r", "\n") }
