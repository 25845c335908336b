package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"sigs.k8s.io/yaml"

	"mknet/internal/text/quote"
)

// output is the value of flag -o. "wide" is the table with all that it has, and is never wrapped.
type output string

func (o *output) String() string { return string(*o) }
func (o *output) Type() string   { return "table|wide|json|yaml" }
func (o *output) Set(s string) error {
	if !slices.Contains(strings.Split(o.Type(), "|"), s) {
		return errors.New("must be wide, table, json or yaml")
	}
	*o = output(s)
	return nil
}

func (o *output) register(cmd *cobra.Command) {
	cmd.Flags().VarP(o, "output", "o", "output format")
}

// isData is true for the forms that programs parse.
func (o *output) isData() bool { return *o == "json" || *o == "yaml" }

// runForm gives the flag -o to a command of package run.
type runForm struct {
	p    *Program
	form output
}

func (f *runForm) Register(cmd *cobra.Command) { f.form.register(cmd) }
func (f *runForm) IsData() bool                { return f.form.isData() }
func (f *runForm) Print(v any) error           { return f.p.print(f.form, v, nil) }

// print writes v as JSON or YAML, or calls table. A value without a table is shown as YAML.
func (p *Program) print(o output, v any, table func(w io.Writer)) error {
	if o == "json" {
		return writeJSON(p.Stdout, v, "  ")
	}
	if o == "yaml" || table == nil {
		return writeYAML(p.Stdout, v)
	}
	var aligned strings.Builder
	w := tabwriter.NewWriter(&aligned, 0, 0, 2, ' ', 0)
	table(w)
	_ = w.Flush() // a Builder takes everything
	text := quote.Lines(aligned.String())
	if o != "wide" {
		text = layout(p.Stdout, text)
	}
	_, err := io.WriteString(p.Stdout, text)
	return err
}

// writeRow writes a line of a table. No cell can end the line or begin another column.
func writeRow(w io.Writer, cells ...any) {
	texts := make([]string, len(cells))
	for i, cell := range cells {
		texts[i] = quote.Line(fmt.Sprint(cell))
	}
	fmt.Fprintln(w, strings.Join(texts, "\t"))
}

// writeStream writes each item as a line of JSON or a YAML document, so that more can follow.
func writeStream[T any](w io.Writer, o output, items ...T) (err error) {
	for _, item := range items {
		if o == "json" {
			err = writeJSON(w, item, "")
		} else {
			fmt.Fprintln(w, "---")
			err = writeYAML(w, item)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// writeJSON also escapes DEL, C1 controls and the like. JSON allows them, but a terminal obeys
// them, and the YAML parser refuses them.
func writeJSON(w io.Writer, v any, indent string) error {
	var plain bytes.Buffer
	encoder := json.NewEncoder(&plain)
	encoder.SetIndent("", indent)
	if err := encoder.Encode(v); err != nil {
		return err
	}
	if !slices.ContainsFunc(plain.Bytes(), func(c byte) bool { return c > '~' }) {
		_, err := plain.WriteTo(w)
		return err
	}
	var escaped bytes.Buffer
	for _, c := range plain.String() {
		if c > '~' && c <= 0xffff && !strconv.IsPrint(c) {
			fmt.Fprintf(&escaped, `\u%04x`, c)
		} else {
			escaped.WriteRune(c)
		}
	}
	_, err := escaped.WriteTo(w)
	return err
}

func writeYAML(w io.Writer, v any) error {
	var asJSON bytes.Buffer
	if err := writeJSON(&asJSON, v, ""); err != nil {
		return err
	}
	text, err := yaml.JSONToYAML(asJSON.Bytes())
	if err != nil {
		return err
	}
	_, err = w.Write(text)
	return err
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
