package run

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/internal/sandbox"
	"mknet/internal/text/lazyre"
	"mknet/internal/text/quote"
	"mknet/mknetd/internal/commands/run/report"
	specapi "mknet/spec/api"
)

// fileBounds tells a strict command where it can write.
func fileBounds(c *sandbox.Command) string {
	if c == nil || c.Strict == nil {
		return ""
	}
	text := "\nWrites last only in: " + words(slices.Concat(c.Strict.Writable, c.Strict.Missing)) + "\n" +
		"Changes to /tmp and to the home's dot entries are set aside at this command's end. The rest is read-only, " +
		"and so is each .git that your user has not named. If you need more, ask your user for --allow-write PATH.\n"
	hidden := hiddenOf(c)
	if names := slices.Concat(hidden.Variables, hidden.Settings, hidden.Paths); len(names) > 0 {
		text += "Your user has hidden: " + strings.Join(names, " ") + "\n"
	}
	if hidden.Folders {
		text += "Of your user's folders, " + report.FolderRule + ". For another one, ask for --show-secrets=PATH.\n"
	}
	if len(c.Sockets) > 0 {
		text += "Open Unix sockets of the host: " + words(c.Sockets) + "\n"
	}
	return text
}

// hiddenOf returns the variables and the paths that have lost a secret.
func hiddenOf(c *sandbox.Command) (hidden report.Hidden) {
	if c.Strict == nil {
		return hidden
	}
	for _, name := range c.Strict.Variables {
		word := quote.Word(name)
		if _, isSet := c.Env.Lookup(name); isSet {
			word += " (only its secret)"
		}
		hidden.Variables = append(hidden.Variables, word)
	}
	settings := c.Strict.HiddenSettings()
	for _, path := range slices.Concat(c.Strict.Unreached, settings) {
		hidden.Settings = append(hidden.Settings, wordFor(c, path))
	}
	for _, path := range c.Strict.HiddenPaths() {
		if !slices.Contains(settings, path) {
			hidden.Paths = append(hidden.Paths, wordFor(c, path))
		}
	}
	hidden.Folders = c.Strict.Redacts
	return hidden
}

// wordFor returns a path for a shell, with ~ for the home.
func wordFor(c *sandbox.Command, path string) string {
	if rest, isInHome := strings.CutPrefix(path, filepath.Clean(c.Env.Get("HOME"))+"/"); isInHome {
		return "~/" + quote.Word(rest)
	}
	return quote.Word(path)
}

// portBounds tells a job which ports of localhost are open.
func portBounds(open specapi.LocalPorts) (text string) {
	var reached []string
	for _, port := range open.Localhost {
		reached = append(reached, fmt.Sprint("localhost:", port))
	}
	if len(reached) > 0 {
		text += "\nThese ports lead to the host: " + strings.Join(reached, " ") + "\n"
	}
	published := slices.Clone(open.Published)
	for _, port := range open.Automatic {
		published = append(published, fmt.Sprint(port))
	}
	if len(published) > 0 {
		text += "\nAll users of the host reach these ports of this command: " + strings.Join(published, " ") + "\n"
	}
	return text
}

func words(paths []string) string {
	var quoted []string
	for _, path := range paths {
		quoted = append(quoted, quote.Word(path))
	}
	return strings.Join(quoted, " ")
}

// namedPath matches a path that leaves the working directory.
var namedPath = lazyre.New(`(?:^|[\s=:'"<>(])((?:\.\.)?/[^\s:'"<>();|&$]+)`)

// noteSandbox names a path that the sandbox may have kept from a failed command. The kernel does not tell which calls
// it has refused. So the note needs a path or a program in the command's words or in its script.
func (j *job) noteSandbox(c *sandbox.Command, args []string) {
	text := strings.Join(args, " ")
	for _, arg := range args[:min(len(args), 2)] {
		text += " " + readScript(j.open, arg)
	}
	find := socketNote
	if c.Strict != nil {
		find = strictNote
	}
	if note := find(c, text); note != "" {
		j.Note(note)
	}
}

// socketNote names the first program in a text that has lost its socket.
func socketNote(c *sandbox.Command, text string) string {
	for _, word := range slices.Compact(slices.Sorted(strings.FieldsSeq(text))) {
		if socket := c.HiddenSocketOf(filepath.Base(word)); socket != "" {
			return fmt.Sprintf("run hides the socket of %s, through which a command can bypass its list. "+
				"To accept that, add --allow-socket %s", filepath.Base(word), quote.Word(socket))
		}
	}
	return ""
}

// strictNote names the first path in a text that only strict mode has closed.
func strictNote(c *sandbox.Command, text string) string {
	const mostPaths = 64
	text = strings.ReplaceAll(text, " ~/", " "+c.Env.Get("HOME")+"/")
	for _, match := range namedPath().FindAllStringSubmatch(text, mostPaths) {
		const cause = "if the sandbox has stopped the command, add "
		path, isSocket := c.Withholds(match[1])
		data := c.HiddenDataAt(match[1])
		switch {
		case isSocket && c.VMM == nil:
			return cause + "--allow-socket " + quote.Word(path)
		case isSocket:
		case data != "" && path != "":
			return fmt.Sprintf("if the command must read %s, add --show-secrets=%[1]s. If it must write there, "+
				"add --allow-write %s", quote.Word(data), quote.Word(path))
		case data != "":
			return cause + "--show-secrets=" + quote.Word(data)
		case path != "":
			return cause + "--allow-write " + quote.Word(path)
		}
	}
	return ""
}

// readScript returns the beginning of a file in the project.
func readScript(open opener, path string) string {
	const mostBytes = 16 << 10
	if !filepath.IsLocal(path) {
		return ""
	}
	if info, err := os.Lstat(path); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	file, err := open(path, os.O_RDONLY|unix.O_NONBLOCK|unix.O_NOFOLLOW)
	if err != nil {
		return ""
	}
	defer file.Close()
	text, _ := io.ReadAll(io.LimitReader(file, mostBytes)) // a part serves too
	return string(text)
}
