package initrd

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"io"
	"os"
	"path"
	"strconv"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
	"github.com/ulikunitz/xz"

	"mknet/internal/child/childboot"
)

// The layout of a header in the format newc. Each field has 8 hexadecimal digits.
const (
	newcMagic       = "07070"
	newcHeaderBytes = 110
	newcFileSizeAt  = 54
	newcNameSizeAt  = 94
)

// decompressors has a reader for each magic number with which an archive begins.
var decompressors = map[string]func(io.Reader) (io.Reader, error){
	newcMagic:          func(r io.Reader) (io.Reader, error) { return r, nil },
	"BZh":              func(r io.Reader) (io.Reader, error) { return bzip2.NewReader(r), nil },
	"\x02\x21\x4c\x18": func(r io.Reader) (io.Reader, error) { return lz4.NewReader(r), nil },
	"\x1f\x8b\x08":     func(r io.Reader) (io.Reader, error) { return gzip.NewReader(r) },
	"\xfd7zXZ\x00":     func(r io.Reader) (io.Reader, error) { return xz.NewReader(r) },
	"\x28\xb5\x2f\xfd": func(r io.Reader) (io.Reader, error) { return zstd.NewReader(r, zstd.WithDecoderConcurrency(1)) },
}

// HasAgent reports whether an initramfs has mk-agent at childboot.Agent. Users join and compress archives. A library
// does not tell where a compressed one ends, so HasAgent tries each magic number behind the plain ones.
func HasAgent(file string) (bool, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return false, err
	}
	found, _, plainBytes := findAgent(bytes.NewReader(data))
	for magic, open := range decompressors {
		for rest := data[plainBytes:]; !found; rest = rest[1:] {
			at := bytes.Index(rest, []byte(magic))
			if at < 0 {
				break
			}
			rest = rest[at:]
			archive, err := open(bytes.NewReader(rest))
			if err != nil { // other data may look like a magic number
				continue
			}
			var lastHeader int
			found, lastHeader, _ = findAgent(archive)
			if magic == newcMagic { // each of its entries has the magic number, and would start the search again
				rest = rest[lastHeader:]
			}
		}
	}
	return found, nil
}

// findAgent reads plain archives up to the agent, or to the first other byte. It returns the offset of the last
// header, and how many bytes it has passed.
func findAgent(archives io.Reader) (found bool, lastHeader, passed int) {
	in := bufio.NewReader(archives)
	for {
		header, _ := in.Peek(newcHeaderBytes) // the checks below refuse a short one
		skip := 1                             // a zero that pads an entry or an archive
		if len(header) == 0 || header[0] != 0 {
			if len(header) < newcHeaderBytes || !bytes.HasPrefix(header, []byte(newcMagic)) {
				return false, lastHeader, passed
			}
			lastHeader = passed
			fileBytes := hexField(header[newcFileSizeAt:])
			nameEnd := newcHeaderBytes + hexField(header[newcNameSizeAt:])
			entry, err := in.Peek(nameEnd)
			if err == nil && path.Join("/", string(entry[newcHeaderBytes:])) == childboot.Agent+"\x00" {
				return true, lastHeader, passed
			}
			skip = nameEnd + int(padding(int64(nameEnd))) + fileBytes
		}
		skipped, _ := in.Discard(skip) // after an error, the next header is empty
		passed += skipped
	}
}

func hexField(field []byte) int {
	value, _ := strconv.ParseUint(string(field[:8]), 16, 32) // 0 leads to no next header
	return int(value)
}
