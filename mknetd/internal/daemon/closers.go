package daemon

import (
	"errors"
	"fmt"
	"slices"
)

// closers lists all that the daemon must close, in the order of opening.
type closers []closer

type closer struct {
	part  string
	close func() error
}

func (c *closers) add(part string, stop func()) {
	c.addFallible(part, func() error {
		stop()
		return nil
	})
}

func (c *closers) addFallible(part string, stop func() error) {
	*c = append(*c, closer{part: part, close: stop})
}

// closeAll closes the last part first, and goes on after an error.
func (c *closers) closeAll() error {
	var errs []error
	for _, next := range slices.Backward(*c) {
		if err := next.close(); err != nil {
			errs = append(errs, fmt.Errorf("close %s: %w", next.part, err))
		}
	}
	return errors.Join(errs...)
}
