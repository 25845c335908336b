// Package plan decides how a sandboxed command sees each path. It reads no file and needs no root: For turns Facts
// into rows, and package sandbox applies these.
package plan

import "fmt"

// Kind is what a path is to the command. In strict mode, a path without a row at or above it is read-only.
type Kind string

// The kinds of a row.
const (
	Hidden   Kind = "hidden"
	ReadOnly Kind = "read-only"
	Layered  Kind = "layered" // writes succeed, but do not reach the host
	Writable Kind = "writable"
	Absent   Kind = "absent"
)

// Method is the mechanism that gives a path its Kind.
type Method string

// The methods of a row.
const (
	Bind     Method = "bind"      // mount the host's file or directory
	CopyBack Method = "copy-back" // leave the path in its overlay, and copy its changes to the host
	Overlay  Method = "overlay"   // mount an overlay over the host's directory
	Cache    Method = "cache"     // only in Facts: an Overlay in a read-only directory
	Fresh    Method = "fresh"     // mount a layer that begins empty
	Copy     Method = "copy"      // lead the path to a private copy of the file
	Link     Method = "link"      // mount a symbolic link on a regular file
	Guard    Method = "guard"     // mount the path read-only over itself, and warn if it changes
	Cover    Method = "cover"     // mount a file or directory that the command cannot read, or the row's Text
	Redact   Method = "redact"    // put the row's Text into its overlay
	Whiteout Method = "whiteout"  // leave the name out of its overlay, even if the host makes it later
	Rename   Method = "rename"    // rename the file if it appears, because no mount can cover a missing one
	Warn     Method = "warn"      // only warn if it changes
	Pin      Method = "pin"       // only keep the way to it in place
)

// Row is the rule for a path and all below it, apart from paths with rows of their own.
type Row struct {
	Path string // resolved
	Kind Kind
	By   Method
	// Via is the path as a program outside spells it. If it is set, the command cannot move a step of it, and a
	// read-only Bind also holds in a writable directory.
	Via string

	// Placeholder is made on the host while the path is missing, so that a mount can cover it.
	Placeholder Type

	Layer     string   // for Overlay and Fresh, the name of the layer
	Variable  string   // for Overlay and Fresh, the variable that names the directory
	Whiteouts []string // for Overlay, the paths that it leaves out
	Redacted  []Row    // for Overlay, the files that it replaces
	CopyAt    string   // for Copy, the path of the copy
	LinkTo    string   // for Link
	InPlace   bool     // for Copy: programs do not replace the file by a rename
	Shown     []string // for Cover, the paths below it that stay visible
	Text      string   // for Hidden, the file without its secrets; may be empty
	MayVanish bool     // for Guard and Warn: a removal is no change
	Danger    string   // for Rename, what a new file could do

	Preset   bool // for Hidden: the user has not named this path
	IsPublic bool // for Hidden: it has no secret at the start
	IsClosed bool // for Hidden: a preset that must fail with EACCES, because a tool would go on without a missing one
	OnlyFile bool // for Hidden: a directory with this name is no secret
	IsOfGit  bool // for Hidden: the configuration of a repository names this path
	IsData   bool // for Hidden: users' data that the command was not given; Shown has the given parts
	IsStore  bool // for Hidden: Path is a place of the commands' saved changes, which can appear at any time
	IsLink   bool // for Hidden: Path is a symbolic link to a hidden path, and is a secret once a file replaces it

	IsSettings bool // for Hidden: a file such as .env, whose values are judged one by one
	IsDoubtful bool // for Hidden: it may have no secret, so it stops no start
}

// Plan has the rows in the order in which they are applied.
type Plan struct {
	Mounts []Row // the writable paths and the layers
	Guards []Row // the rows on top of these, which a change on the host can undo
}

// HasChanged returns the warning for a guarded file that the command may have changed.
func HasChanged(path string) string {
	return fmt.Sprintf("%q has changed while the command ran. Read it before you use it again", path)
}
