package preset

import (
	"bytes"
	"compress/gzip"
	"debug/pe"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
)

func armImage(release string) []byte {
	image := make([]byte, armHeaderBytes)
	copy(image[armMagicAt:], "ARM\x64")
	return append(image, "Linux version %s (%s)\x00Linux version "+release+" (builder@example.org) #1"...)
}

func gzipped(content []byte) []byte {
	var packed bytes.Buffer
	writer := gzip.NewWriter(&packed)
	_, _ = writer.Write(content) // a buffer cannot fail
	_ = writer.Close()
	return packed.Bytes()
}

func zboot(method string, payload []byte) []byte {
	head := make([]byte, 2*armHeaderBytes)
	copy(head, "MZ\x00\x00zimg")
	binary.LittleEndian.PutUint32(head[zbootOffsetAt:], uint32(len(head)))
	binary.LittleEndian.PutUint32(head[zbootSizeAt:], uint32(len(payload)))
	copy(head[zbootMethodAt:], method)
	return append(head, payload...)
}

// unified returns an EFI program with the kernel in its only section.
func unified(kernel []byte) []byte {
	head := make([]byte, 128)
	copy(head, "MZ")
	copy(head[60:], "\x40\x00\x00\x00PE")
	section := pe.SectionHeader32{SizeOfRawData: uint32(len(kernel)), PointerToRawData: uint32(len(head))}
	copy(section.Name[:], ".linux")
	file := pe.FileHeader{Machine: pe.IMAGE_FILE_MACHINE_ARM64, NumberOfSections: 1}
	_, _ = binary.Encode(head[68:], binary.LittleEndian, file) // both fit
	_, _ = binary.Encode(head[88:], binary.LittleEndian, section)
	return append(head, kernel...)
}

func armFormats(image []byte) map[string][]byte {
	return map[string][]byte{
		"Image":                image,
		"signed Image.gz":      append(gzipped(image), "a long signature"...),
		"zboot with gzip":      zboot("gzip", gzipped(image)),
		"zboot with zstd":      zboot("zstd", zstd.EncodeTo(nil, image)),
		"zboot with its size":  zboot("zstd22", append(zstd.EncodeTo(nil, image), byte(len(image)), 0, 0, 0)),
		"unified kernel image": unified(zboot("gzip", gzipped(image))),
	}
}

func TestEachARMFormatGivesItsImageAndRelease(t *testing.T) {
	const release = "6.12.0-55.el10.aarch64+64k"
	arm := platforms["arm64"]
	for name, content := range armFormats(armImage(release)) {
		path := t.TempDir() + "/vmlinuz-renamed"
		file := openImage(t, path, content)
		if got := arm.releaseOf(path, file); got != release {
			t.Errorf("%s: got the release %q", name, got)
		}
		err := arm.unpack(file)
		if got, _ := os.ReadFile(path); err != nil || !bytes.Equal(got, armImage(release)) {
			t.Errorf("%s: got %q and %v", name, got, err)
		}
	}
}

func TestBadARMImages(t *testing.T) {
	image := armImage("6.1.0")
	cut := func(content []byte) []byte { return content[:len(content)-20] }
	for name, c := range map[string]struct {
		content []byte
		want    string
	}{
		"empty":           {nil, "is no kernel for arm64"},
		"for x86-64":      {bzImage("6.1.0"), "is no kernel for arm64"},
		"an initramfs":    {gzipped([]byte("070701")), "is no kernel for arm64"},
		"cut gzip":        {cut(gzipped(image)), "is cut short"},
		"cut zstd":        {cut(zboot("zstd", zstd.EncodeTo(nil, image))), "is cut short"},
		"cut EFI program": {cut(unified(image)), "is cut short"},
		"lzo":             {zboot("lzo", image), `is compressed with "lzo"`},
	} {
		path := t.TempDir() + "/vmlinuz"
		_, err := platforms["arm64"].inspect(path, openImage(t, path, c.content))
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got %v, want %s", name, err, c.want)
		}
	}
}

func TestLauncherGetsAnUnknownFormatAsItIs(t *testing.T) {
	image := armImage("6.1.0")
	for name, content := range map[string][]byte{
		"lzo":    zboot("lzo", image),
		"uImage": append([]byte("\x27\x05\x19\x56"), image...),
	} {
		path := t.TempDir() + "/vmlinuz"
		file := openImage(t, path, content) // read-only, so a change would fail
		if _, err := platforms["arm64"].inspect(path, file); !errors.Is(err, ErrUnknownFormat) {
			t.Errorf("%s: got %v, want %v", name, err, ErrUnknownFormat)
		}
		if err := platforms["arm64"].unpack(file); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func FuzzARMImage(f *testing.F) {
	for _, content := range armFormats(armImage("6.1.0")) {
		f.Add(content)
	}
	f.Fuzz(func(t *testing.T, content []byte) {
		image, _ := readARMImage(io.NewSectionReader(bytes.NewReader(content), 0, int64(len(content))))
		if image.unpacked != nil && !isARMImage(image.unpacked) {
			t.Errorf("%q unpacks to no Image", content)
		}
	})
}
