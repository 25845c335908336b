package child

import (
	"io"
	"strings"

	"mknet/internal/child/childboot"
)

const tokenPrefix = childboot.KeyToken + "="

// tokenFilter hides the token in a stream. The kernel and `kerf load -v` print the command line, and the output
// often goes to a log. The filter holds no byte back, so a prompt without a line break appears at once.
type tokenFilter struct {
	to      io.Writer
	matched int // bytes of tokenPrefix
}

func (f *tokenFilter) Write(text []byte) (int, error) {
	shown := make([]byte, 0, len(text))
	for _, c := range text {
		inToken := f.matched == len(tokenPrefix)
		if inToken && strings.IndexByte("0123456789abcdef", c) >= 0 {
			continue
		}
		if inToken || c != tokenPrefix[f.matched] {
			f.matched = 0 // the prefix has its first byte only once
		}
		if c == tokenPrefix[f.matched] {
			f.matched++
		}
		shown = append(shown, c)
		if f.matched == len(tokenPrefix) {
			shown = append(shown, "HIDDEN"...)
		}
	}
	if _, err := f.to.Write(shown); err != nil {
		return 0, err
	}
	return len(text), nil
}
