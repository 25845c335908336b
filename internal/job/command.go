package job

// Command is a job.
type Command struct {
	Args   []Text   `json:"args"`
	Env    []Text   `json:"env,omitempty"`   // NAME=VALUE; the agent adds PATH and HOME if they are missing
	Dir    Text     `json:"dir,omitempty"`   // default /
	User   string   `json:"user,omitempty"`  // USER or UID, and an optional :GROUP; default the agent's user
	Groups []uint32 `json:"groups,omitzero"` // nil takes those of the child's /etc/group
	Umask  *uint32  `json:"umask,omitempty"`

	// Hostname replaces that of the child, if the agent is its init.
	Hostname string `json:"hostname,omitempty"`
	// Files is set if the host serves the child's root by virtiofs.
	Files *Files `json:"files,omitempty"`

	Terminal *Terminal `json:"terminal,omitempty"`
	// JoinOutputs sends standard error with standard output. Only then do they keep their order.
	JoinOutputs bool `json:"joinOutputs,omitempty"`
	// Denials gives the job $MKNET_DENIALS.
	Denials bool `json:"denials,omitempty"`
}

// Files names the paths that the host changes too, so that the child must not cache them.
type Files struct {
	// Tag names a second virtiofs device with the same root. It is empty if the first one has no cache.
	Tag      string `json:"tag,omitempty"`
	Writable []Text `json:"writable,omitempty"`
}

// Terminal says which descriptors of a job are a terminal. Its output takes the stream of stdout or of stderr.
type Terminal struct {
	Size   Size `json:"size"`
	Stdin  bool `json:"stdin,omitempty"` // it then also echoes, edits lines and makes signals
	Stdout bool `json:"stdout,omitempty"`
	Stderr bool `json:"stderr,omitempty"`
}

// Size is that of a terminal.
type Size struct {
	Rows    uint16 `json:"rows"`
	Columns uint16 `json:"columns"`
}

// Text is base64 in JSON, which would change the bytes of a string that is not UTF-8.
type Text []byte

// Texts converts strings.
func Texts(words []string) []Text {
	texts := make([]Text, len(words))
	for i, word := range words {
		texts[i] = Text(word)
	}
	return texts
}

// Strings is the inverse of Texts.
func Strings(texts []Text) []string {
	words := make([]string, len(texts))
	for i, text := range texts {
		words[i] = string(text)
	}
	return words
}
