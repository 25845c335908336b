package sandbox

import (
	"fmt"
	"os"
)

// guardPrograms keeps the command from changing Strict.Programs, and from adding a missing one. Their directory
// stays writable, because it may be the project's.
func (f *files) guardPrograms() error {
	s := f.command.Strict
	for _, path := range s.Programs {
		info, err := os.Stat(path)
		if err == nil && info.IsDir() { // as in mknet's source; it only must not become a program
			err = f.guards.pinInside(path+"/entry", s.Writable)
		} else {
			err = f.guards.addInside(path, s.Writable, startedByRoot)
		}
		if err != nil {
			return fmt.Errorf("guard the program %q: %w", path, err)
		}
	}
	return nil
}
