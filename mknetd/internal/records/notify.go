package records

import "mknet/internal/wakeup"

// Notify sends due now, and after each write of a record. A loop that rests without endpoints waits for it.
func (s *Store) Notify(due wakeup.Signal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.loops = append(s.loops, due)
	due.Send()
}
