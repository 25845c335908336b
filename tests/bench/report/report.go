// Package report turns the samples of a benchmark into results: medians, ratios, goals,
// tables, and files for programs. A benchmark measures all variants in each round and
// compares them within a round, because a busy machine slows all of them.
package report

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
)

// Rounds has the samples of each round, by variant.
type Rounds []map[string]Sample

// Sample is one measurement of one variant, by the name of the measure.
type Sample map[string]float64

// Value is the median of "VARIANT.MEASURE" over all rounds, or for
// "VARIANT.MEASURE/OTHER" the median of the ratios to another variant.
func (r Rounds) Value(name string) (value float64, ok bool) {
	name, other, isRatio := strings.Cut(name, "/")
	dot := strings.LastIndex(name, ".")
	var values []float64
	for _, round := range r {
		v, ok := round[name[:dot]][name[dot+1:]]
		base := 1.0
		if isRatio {
			base = round[other][name[dot+1:]]
		}
		if ok && base > 0 {
			values = append(values, v/base)
		}
	}
	if len(values) == 0 {
		return 0, false
	}
	return Median(values), true
}

// Median returns the median. values must not be empty.
func Median(values []float64) float64 {
	v := slices.Sorted(slices.Values(values))
	n := len(v)
	return (v[(n-1)/2] + v[n/2]) / 2
}

// Figure is one result.
type Figure struct {
	Name  string  `json:"name"`
	Value float64 `json:"value"`
	Unit  string  `json:"unit"` // "x" for a ratio
	Goal  string  `json:"goal"` // empty: none
	Met   *bool   `json:"met"`  // null: no goal
}

// Goal is a limit for a result.
type Goal struct {
	AtMost bool // else at least
	Bound  float64
}

func (g Goal) String() string {
	return fmt.Sprintf("%s %g", map[bool]string{true: "<=", false: ">="}[g.AtMost], g.Bound)
}

// Judge adds a goal to a figure.
func (f Figure) Judge(g Goal) Figure {
	met := f.Value == g.Bound || f.Value < g.Bound == g.AtMost
	f.Goal, f.Met = g.String(), &met
	return f
}

// Figures are results in their order.
type Figures []Figure

// Find returns the result with the name.
func (f Figures) Find(name string) (Figure, bool) {
	i := slices.IndexFunc(f, func(f Figure) bool { return f.Name == name })
	if i < 0 {
		return Figure{}, false
	}
	return f[i], true
}

// Add appends a result (see Rounds.Value) if it does not exist yet. It returns the value.
// ok is false if there is no measurement.
func (f *Figures) Add(rounds Rounds, name, unit string) (value float64, ok bool) {
	value, ok = rounds.Value(name)
	if _, again := f.Find(name); ok && !again {
		*f = append(*f, Figure{Name: name, Value: value, Unit: unit})
	}
	return value, ok
}

// Column is a measure, and its column in a table.
type Column struct {
	Measure, Head, Format, Unit string

	Compare bool // also show the ratio to the base variant
}

// Compare adds a result for each measure of each variant, and prints a table with the
// ratios to the variant base.
func (f *Figures) Compare(rounds Rounds, title, base string, variants []string, columns []Column) {
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintf(w, "\n%s (times %s)\t", title, base)
	for _, c := range columns {
		fmt.Fprint(w, c.Head, "\t")
	}
	for _, v := range variants {
		fmt.Fprintf(w, "\n%s\t", v)
		for _, c := range columns {
			text := "-"
			if value, ok := f.Add(rounds, v+"."+c.Measure, c.Unit); ok {
				text = fmt.Sprintf(c.Format, value)
			}
			if c.Compare && v != base {
				if ratio, ok := f.Add(rounds, v+"."+c.Measure+"/"+base, "x"); ok {
					text += fmt.Sprintf(" (%.3g; %s)", ratio, rounds.span(v+"."+c.Measure+"/"+base))
				}
			}
			fmt.Fprint(w, text, "\t")
		}
	}
	fmt.Fprintln(w)
	_ = w.Flush()
}

// Judge adds goals to the results with these names.
func (f Figures) Judge(goals map[string]Goal) {
	for i := range f {
		if g, ok := goals[f[i].Name]; ok {
			f[i] = f[i].Judge(g)
		}
	}
}

// Goals prints the results that have a goal.
func (f Figures) Goals() {
	if !slices.ContainsFunc(f, func(f Figure) bool { return f.Met != nil }) {
		return
	}
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "\ngoal\tmeasured\tbound\t")
	for _, f := range f {
		if f.Met != nil {
			fmt.Fprintf(w, "%s\t%.3g %s\t%s\t%s\n", f.Name, f.Value, f.Unit, f.Goal, map[bool]string{true: "met", false: "not met"}[*f.Met])
		}
	}
	_ = w.Flush()
}

// Write writes the results to name.json in the folder BENCH_OUT, if that is set.
func Write(name string, figures []Figure) error {
	dir := os.Getenv("BENCH_OUT")
	if dir == "" {
		return nil
	}
	raw, err := json.MarshalIndent(figures, "", "  ")
	return errors.Join(err, os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, name+".json"), append(raw, '\n'), 0o644))
}
