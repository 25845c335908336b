package cniconfig

// Review returns the keys of mk-cni's entry that ADD refuses, and those that it ignores with a warning. Each line has
// the key, its value and the reason. doctor cannot ask the installed mk-cni, because before an upgrade that is the old
// one.
func Review(entry []byte) (refused, ignored []string) {
	conf, problems, err := Parse(entry)
	if err != nil {
		return []string{err.Error()}, nil
	}
	for _, p := range problems {
		refused = append(refused, p.String())
	}
	for _, p := range conf.Warnings {
		ignored = append(ignored, p.String())
	}
	return refused, ignored
}
