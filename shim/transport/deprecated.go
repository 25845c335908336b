package transport

// Timeout reports whether the time ran out.
//
// Deprecated: Compare Kind.
func (e *DialError) Timeout() bool { return e.Kind == TimedOut }

// Temporary reports whether a retry may succeed.
//
// Deprecated: Compare Kind.
func (e *DialError) Temporary() bool { return e.Kind != Unsupported && e.Kind != Denied }
