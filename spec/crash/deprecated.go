package crash

import "slices"

// Names returns the declared points, sorted.
//
// Deprecated: Read the file of MKNET_CRASH_TRACE.
func Names() []string {
	mu.Lock()
	defer mu.Unlock()
	return slices.Sorted(slices.Values(names))
}
