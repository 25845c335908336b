package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"text/tabwriter"
	"time"

	"sigs.k8s.io/yaml"

	"mknet/mknetd/internal/kernel/quote"
)

// output is the value of flag -o.
type output string

func (o *output) String() string { return string(*o) }
func (o *output) Type() string   { return "table|json|yaml" }
func (o *output) Set(s string) error {
	switch s {
	case "table", "json", "yaml":
		*o = output(s)
		return nil
	}
	return errors.New("must be table, json or yaml")
}

// print writes v as JSON or YAML, or calls table.
func (p *Program) print(o output, v any, table func(w io.Writer)) error {
	var text []byte
	var err error
	switch o {
	case "json":
		if text, err = json.MarshalIndent(v, "", "  "); err == nil {
			text = append(text, '\n')
		}
	case "yaml":
		text, err = yaml.Marshal(v)
	default:
		var aligned bytes.Buffer
		w := tabwriter.NewWriter(&aligned, 0, 0, 2, ' ', 0)
		table(w)
		_ = w.Flush()                                                  // a buffer takes everything
		if text = []byte(quote.Lines(aligned.String())); o != "wide" { // a wide table is not wrapped
			text = []byte(layout(p.Stdout, string(text)))
		}
	}
	if err != nil {
		return err
	}
	_, err = p.Stdout.Write(text)
	return err
}

// wideOutput is an output that can also be "wide".
type wideOutput struct{ output }

func (o *wideOutput) Type() string { return "table|wide|json|yaml" }
func (o *wideOutput) Set(s string) error {
	if s != "wide" && o.output.Set(s) != nil {
		return errors.New("must be wide, table, json or yaml")
	}
	o.output = output(s)
	return nil
}

// roughly writes a duration with one unit.
func roughly(d time.Duration) string {
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%ds", max(0, d/time.Second))
	case d < 2*time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	}
	return fmt.Sprintf("%dd", d/(24*time.Hour))
}
