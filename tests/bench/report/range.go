package report

import (
	"fmt"
	"slices"
)

// PrintRange adds a result as Add does, and prints it with the lowest and the highest value of a round.
// It prints nothing if there is no measurement.
func (f *Figures) PrintRange(rounds Rounds, name, unit string) {
	median, ok := f.Add(rounds, name, unit)
	if !ok {
		return
	}
	fmt.Printf("  %-30s %7.2f %s (%s)\n", name, median, unit, rounds.span(name))
}

// span returns the lowest and the highest value of a round as text. There must be a measurement.
func (r Rounds) span(name string) string {
	low, high := r.Range(name)
	return fmt.Sprintf("%.2f to %.2f", low, high)
}

// Range returns the lowest and the highest value of a round. There must be a measurement.
func (r Rounds) Range(name string) (low, high float64) {
	var values []float64
	for one := range slices.Chunk(r, 1) {
		if value, ok := one.Value(name); ok {
			values = append(values, value)
		}
	}
	return slices.Min(values), slices.Max(values)
}
