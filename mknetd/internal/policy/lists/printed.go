package lists

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"mknet/internal/text/lazyre"
	"mknet/internal/text/textfile"
	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/policy"
)

var (
	// describedKey matches a key of an api.List that no policy has. "mode:80" is an entry.
	describedKey = lazyre.New(`(?m)"(mode|entries|policy)"\s*:|^(mode|entries|policy):(\s|$)`)
	modeLine     = lazyre.New(`(?m)^` + allowlist.ModeLine + `(\w*)`)
)

// isDescribed reports whether a file has the result of Describe, as JSON or YAML.
func isDescribed(file []byte) bool {
	if !describedKey.MatchString(textfile.Decode(file)) {
		return false
	}
	document, _ := textfile.ReadOne(file) // the reader of lists or of policies names the fault
	keys, _ := document.Value.(map[string]any)
	return keys["mode"] != nil || keys["entries"] != nil || keys["policy"] != nil
}

// readDescribed is the inverse of Describe.
func readDescribed(file []byte) (part Part, _ error) {
	d, err := decodeDescribed(file)
	if err != nil {
		return part, fmt.Errorf("is no list as mknetd prints it: %w", err)
	}
	if d.Policy != "" {
		part, err = readNewPolicy([]byte(d.Policy))
	}
	entries, errEntries := describedEntries(d)
	part.Entries = part.Entries.Plus(entries)
	part.Mode = d.Mode
	part.Published = d.Published
	return part, errors.Join(err, errEntries, List{Part: part}.check())
}

func decodeDescribed(file []byte) (d api.List, _ error) {
	document, errRead := textfile.ReadOne(file)
	text, errJSON := json.Marshal(document.Value)
	if err := cmp.Or(errRead, errJSON, api.Decode(text, &d)); err != nil {
		return d, err
	}
	if d.Result != "" {
		return d, errors.New("the reply to a change may lack the entries")
	}
	return d, nil
}

// describedEntries returns the entries, with those that the list has learned. A description has each entry twice,
// so an edit of only one copy is an error.
func describedEntries(d api.List) (allowlist.Set, error) {
	var words []string
	for _, e := range d.Entries {
		words = append(words, e.Entry)
	}
	if d.Mode != api.ListLearn {
		d.Needed = nil
	}
	entries, errEntries := allowlist.ReadWords(words)
	allowed, errAllowed := allowlist.ReadWords(d.Allow)
	denied, errDenied := allowlist.Parse(allowlist.Options{Deny: true}, strings.ReplaceAll(d.Deny, ", ", "\n"))
	learned, errLearned := allowlist.ReadWords(d.Needed)
	if err := errors.Join(errEntries, errAllowed, errDenied, errLearned); err != nil {
		return entries, err
	}
	sum := allowed.Plus(denied.Set)
	if odd := sum.Beyond(entries).Plus(entries.Beyond(sum)); d.Entries != nil && !odd.IsZero() {
		return entries, fmt.Errorf("the key entries differs from allow and deny in %s: change both, or leave out entries",
			odd.Words()[0])
	}
	return sum.Plus(learned), nil
}

func (in *Input) addDescribed(o allowlist.Options, file []byte) error {
	part, err := readDescribed(file)
	if err != nil {
		return err
	}
	if part.Mode != "" && part.Policy != nil {
		part.Policy = part.Policy.rejecting()
	}
	if _, err := in.add(o, []string{strings.Join(part.Entries.Words(), "\n")}); err != nil {
		return err
	}
	return in.addPart(Part{Policy: part.Policy})
}

// ModeWarnings warns if `policy set` will enforce a printed list that has audited or learned.
func (in *Input) ModeWarnings(file []byte) []string {
	mode := ""
	if line := modeLine().FindSubmatch(file); line != nil {
		mode = string(line[1])
	} else if isDescribed(file) {
		d, _ := decodeDescribed(file) // AddFile names a fault
		mode = d.Mode
	}
	isPolicy := in.Policy != nil && !in.Entries.Allows() && in.Policy.EgressDefault != policy.Reject
	if !AllowsAll(mode) || isPolicy {
		return nil
	}
	return []string{fmt.Sprintf("set enforces the list. For the mode in its file, run mknetd policy %s", mode)}
}

// ReadBody reads the body of a PUT: a policy, or a list that mknetd has printed.
func ReadBody(body []byte) (in Input, err error) {
	if isDescribed(body) || modeLine().Match(body) {
		err = in.AddFile(allowlist.Options{Host: true}, "the body", body)
	} else {
		err = in.addPolicy(string(body))
	}
	return in, err
}
