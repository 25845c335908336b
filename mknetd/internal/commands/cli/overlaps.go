package cli

import (
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/kernel/links"
)

// overlapWarnings names the pools that this host's own addresses or routes overlap.
func overlapWarnings(cfg config.Config) (lines []string) {
	overlaps, err := links.New().Overlaps(cfg.Ranges())
	if err != nil {
		return []string{"cannot compare the pools with this host's routes: " + err.Error()}
	}
	for _, o := range overlaps {
		if o.ByDefaults { // the first child gets an error with the cure
			continue
		}
		lines = append(lines, o.String()+", so no endpoint can start in it")
	}
	return lines
}
