package conntrack

import (
	"bytes"
	"os"
	"strconv"
)

// Gauge reads the number of entries. It keeps the file open, because opening costs several
// times as much as reading. The zero value is ready. Close it.
type Gauge struct{ file *os.File }

// Read returns 0 while the module is not loaded.
func (g *Gauge) Read() int {
	if g.file == nil {
		g.file, _ = os.Open(settings + "count")
	}
	var text [32]byte
	size, _ := g.file.ReadAt(text[:], 0)
	n, err := strconv.Atoi(string(bytes.TrimSpace(text[:size])))
	if err != nil { // a module that is loaded again has a new file
		g.Close()
	}
	return n
}

// Close closes the file.
func (g *Gauge) Close() {
	g.file.Close()
	g.file = nil
}
