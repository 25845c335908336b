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
	var values []float64
	for one := range slices.Chunk(rounds, 1) {
		if value, ok := one.Value(name); ok {
			values = append(values, value)
		}
	}
	fmt.Printf("  %-30s %7.2f %s (%.2f to %.2f)\n", name, median, unit, slices.Min(values), slices.Max(values))
}
