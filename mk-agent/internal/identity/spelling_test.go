package identity

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mknet/tests/lab/suite"
)

func TestFilesFromOtherEditors(t *testing.T) {
	suite.Root(t)
	id, token := filepath.Join(t.TempDir(), "id"), filepath.Join(t.TempDir(), "token")
	for name, save := range map[string]func(string) string{
		"BOM and CRLF": func(s string) string { return "\ufeff" + s + "\r\n" },
		"blank lines":  func(s string) string { return "\n" + s + " \n\n" },
		"UTF-16":       func(s string) string { return "\xff\xfe" + strings.Join(strings.Split(s+"\r\n", ""), "\x00") + "\x00" },
	} {
		if err := errors.Join(
			os.WriteFile(id, []byte(save(`{"sandboxID": "s1", "sandboxGeneration": 7}`)), 0o600),
			os.WriteFile(token, []byte(save(hexToken)), 0o600),
		); err != nil {
			t.Fatal(err)
		}
		if got, err := FromFiles(id, token)(); err != nil || got.Identity.Sandbox.String() != "s1@7" || got.Token[1] != 0x11 {
			t.Errorf("%s: got %+v, %v", name, got, err)
		}
	}
	for _, key := range []string{"sandboxID", "sandboxid"} {
		if got, err := parseFile([]byte(`{"sandboxID": "a", "sandboxGeneration": "1", "` + key + `": "b"}`)); err == nil {
			t.Errorf("two IDs: got %+v", got)
		}
	}
}
