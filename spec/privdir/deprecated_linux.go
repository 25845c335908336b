package privdir

// ChangedError says that a file was replaced while it was opened.
//
// Deprecated: No function returns it.
type ChangedError struct{ Path string }

func (e *ChangedError) Error() string { return e.Path + ": was replaced while it was opened" }
