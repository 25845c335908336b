package initrd

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"

	"mknet/internal/child/childboot"
)

// decompressors has a reader for each magic number with which a compressed archive begins.
var decompressors = map[string]func(io.Reader) (io.Reader, error){
	"\x1f\x8b\x08":     func(r io.Reader) (io.Reader, error) { return gzip.NewReader(r) },
	"\xfd7zXZ\x00":     func(r io.Reader) (io.Reader, error) { return xz.NewReader(r) },
	"\x28\xb5\x2f\xfd": func(r io.Reader) (io.Reader, error) { return zstd.NewReader(r, zstd.WithDecoderConcurrency(1)) },
}

// HasAgent reports whether an initramfs has mk-agent at childboot.Agent. Users join and compress archives, so the
// agent's archive may begin at any offset.
func HasAgent(path string) (bool, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return false, err
	}
	// A header of the format newc ends with a checksum of zeros. The file's name follows.
	entry := []byte("00000000" + childboot.Agent[1:] + "\x00")
	if bytes.Contains(data, entry) {
		return true, nil
	}
	for magic, open := range decompressors {
		for rest := data; ; rest = rest[1:] {
			at := bytes.Index(rest, []byte(magic))
			if at < 0 {
				break
			}
			rest = rest[at:]
			archive, err := open(bytes.NewReader(rest)) // it fails if other data only looks like a magic number
			if err == nil && hasEntry(archive, entry) {
				return true, nil
			}
		}
	}
	return false, nil
}

// hasEntry searches a stream for a text that ends in its only zero byte.
func hasEntry(archive io.Reader, entry []byte) bool {
	texts := bufio.NewReaderSize(archive, 1<<20)
	for {
		text, err := texts.ReadSlice(0)
		if bytes.HasSuffix(text, entry) {
			return true
		}
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return false
		}
	}
}
