package textfile

import (
	"cmp"
	"encoding/json"
	"slices"
	"strconv"

	"go.yaml.in/yaml/v4"
	"go.yaml.in/yaml/v4/plugin/loaderlimits"
	"go.yaml.in/yaml/v4/plugin/mergekey"
)

// options leave repeated keys and aliases to guard. The library's check of keys takes quadratic time, and its
// limit of aliases counts no bytes.
var options = yaml.Options(yaml.WithUniqueKeys(false), yaml.WithPlugin(
	loaderlimits.New(loaderlimits.DepthValue(maxDepth), loaderlimits.AliasNone()),
	mergekey.New(mergekey.WithMultiple("combine"))))

// valueBytes is the cost of a copied value without its text: one interface value.
const valueBytes = 16

// guard refuses YAML that the library would read in another way than its writer means.
type guard struct {
	aliasBytes int                // of the whole text
	anchors    map[*yaml.Node]int // the size of each copy
	// numbers has the spelling of each number, and its node has the index. The library would read 0443 as 291.
	numbers []json.Number
}

// value checks a document, and lets the library make its Go value.
func (g *guard) value(root *yaml.Node) (any, error) {
	g.anchors = map[*yaml.Node]int{}
	g.numbers = nil
	if _, err := g.check(root); err != nil {
		return nil, err
	}
	var value any
	if err := root.Load(&value, options); err != nil {
		return nil, yamlFault("", err)
	}
	return g.withNumbers(value), nil
}

// check returns the size of a node, with its aliases expanded.
func (g *guard) check(n *yaml.Node) (size int, err error) {
	size = valueBytes + len(n.Value)
	switch {
	case hasUnknownTag(n):
		return 0, faultAt(n.Line, "%.64q is a YAML tag, which has no meaning here", n.Tag)
	case n.Kind == yaml.AliasNode:
		size = g.anchors[n.Alias] // 0 if the alias is inside its anchor
		g.aliasBytes += size
		if size == 0 || g.aliasBytes > maxAliasBytes {
			return 0, faultAt(n.Line, "aliases expand to more than %d bytes", maxAliasBytes)
		}
	case n.Kind == yaml.MappingNode:
		if err := checkKeys(n); err != nil {
			return 0, err
		}
	case n.Kind == yaml.ScalarNode:
		g.retag(n)
	}
	for i, child := range n.Content {
		if n.Kind == yaml.MappingNode && i%2 == 0 && child.Tag == "!!merge" {
			continue
		}
		childSize, err := g.check(child)
		if err != nil {
			return 0, err
		}
		size += childSize
	}
	if n.Anchor != "" {
		g.anchors[n] = size
	}
	return size, nil
}

// hasUnknownTag finds a tag that the library would drop. "! 10.0.0.0/8" must not lose its "not".
func hasUnknownTag(n *yaml.Node) bool {
	switch n.Tag {
	case "", "!!str", "!!int", "!!float", "!!bool", "!!null", "!!timestamp", "!!binary", "!!merge", "!!map", "!!seq":
		return false
	}
	return true
}

// checkKeys refuses a repeated key, and makes each key a string.
func checkKeys(object *yaml.Node) error {
	seen := map[string]bool{}
	for pair := range slices.Chunk(object.Content, 2) {
		key := pair[0]
		word := cmp.Or(key.Alias, key)
		switch {
		case word.Kind == yaml.SequenceNode:
			return faultAt(key.Line, `a key must be a word: an IPv6 address with a port needs quotes, as "[2001:db8::1]:80"`)
		case word.Kind != yaml.ScalarNode:
			return faultAt(key.Line, "a key must be a word: is this a template with {{ }} left in it?")
		case seen[word.Value]:
			return faultAt(key.Line, `the key %.64q is already set: remove one, or begin a new document with "---"`, word.Value)
		case key.Tag == "!!merge" || hasUnknownTag(key):
			continue
		}
		seen[word.Value] = true
		key.SetString(word.Value)
		key.Style = yaml.DoubleQuotedStyle
	}
	return nil
}

// retag keeps the spelling of numbers and dates. It reads yes and no as kubectl does, by YAML 1.1.
func (g *guard) retag(n *yaml.Node) {
	switch n.Tag {
	case "!!int", "!!float":
		if _, ok := number(n.Value); !ok { // such as .inf
			n.Tag = "!!str"
			return
		}
		g.numbers = append(g.numbers, json.Number(n.Value))
		n.Tag = "!!int"
		n.Value = strconv.Itoa(len(g.numbers) - 1)
	case "!!timestamp", "!!merge": // the library would drop "<<" from a list
		n.Tag = "!!str"
	case "!!str":
		var truth bool
		if n.Style == 0 && len(n.Value) <= len("yes") && n.Decode(&truth) == nil {
			n.Tag = "!!bool"
			n.Value = strconv.FormatBool(truth)
		}
	}
}

// withNumbers replaces each index in a value by its number.
func (g *guard) withNumbers(value any) any {
	switch value := value.(type) {
	case int:
		return g.numbers[value]
	case []any:
		for i, item := range value {
			value[i] = g.withNumbers(item)
		}
	case map[string]any:
		for key, item := range value {
			value[key] = g.withNumbers(item)
		}
	}
	return value
}
