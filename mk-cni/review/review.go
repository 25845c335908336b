// Package review lets another Go program judge a CNI list with mk-cni's own parser.
package review

import "mknet/internal/cniconfig"

// Entry returns the keys of mk-cni's entry that ADD refuses, and those that it ignores with a
// warning. Each line has the key, its value and the reason.
func Entry(entry []byte) (refused, ignored []string) {
	return cniconfig.Review(entry)
}
