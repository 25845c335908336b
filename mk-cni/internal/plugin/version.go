package plugin

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// supportedVersions are the CNI versions that mk-cni speaks, oldest first.
var supportedVersions = []string{"0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"}

// versionSilence is how long to wait for input. VERSION needs none, but on a busy machine the
// caller may write late, and the answer depends on its version.
const versionSilence = 5 * time.Second

// answerVersion answers VERSION on standard output and returns the exit code.
func answerVersion() int {
	if _, err := os.Stdout.Write(versionDocument(versionOfInput(readOptionalInput()))); err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "mk-cni: write standard output:", err)
		return 1
	}
	return 0
}

// readOptionalInput returns the caller's input, if any. It stops at the first whole JSON value, after
// versionSilence, or at once on a terminal.
func readOptionalInput() (value json.RawMessage) {
	if _, err := unix.IoctlGetTermios(unix.Stdin, unix.TCGETS); err != nil {
		_ = json.NewDecoder(io.LimitReader(patientStdin(versionSilence), maxInputBytes)).Decode(&value) // it may be missing
	}
	return value
}

// versionDocument is the answer. The library's answer names its own newest version, but the
// specification demands the caller's.
func versionDocument(cniVersion string) []byte {
	doc, _ := json.MarshalIndent(struct {
		CNIVersion        string   `json:"cniVersion"`
		SupportedVersions []string `json:"supportedVersions"`
	}{cniVersion, supportedVersions}, "", "    ")
	return append(doc, '\n')
}

// versionOfInput returns the cniVersion of a network configuration, or our newest if it is missing
// or malformed.
func versionOfInput(stdin []byte) string {
	newest := supportedVersions[len(supportedVersions)-1]
	var in struct {
		CNIVersion string `json:"cniVersion"`
	}
	if err := json.Unmarshal(stdin, &in); err != nil || in.CNIVersion == "" || len(in.CNIVersion) > 32 ||
		strings.Trim(in.CNIVersion, "0123456789abcdefghijklmnopqrstuvwxyz.-+") != "" {
		return newest
	}
	return in.CNIVersion
}
