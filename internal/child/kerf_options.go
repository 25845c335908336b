package child

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"mknet/internal/child/childboot"
	"mknet/internal/child/initrd"
	"mknet/internal/child/launchers"
)

// earlyConsole is the console of v7.0-mk2 and mk3, whose kerf names none by itself.
const earlyConsole = "mktty0"

// kerfHelp has kerf's answers to --help. Its options move between releases, and a kernel's release does not tell its
// interface, so we compare no versions.
type kerfHelp struct {
	load, start launchers.KerfHelp
	// startVerb is exec up to kerf 0.3.0. Later releases use that word to run a command in the child.
	startVerb string
}

func (p kerfProgram) help(verb string) (launchers.KerfHelp, error) {
	ctx, cancel := context.WithTimeout(context.Background(), kerfTimeout)
	defer cancel()
	text, err := p.run(ctx, verb, "--help")
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, strings.TrimSpace(text))
	}
	return launchers.KerfHelp(text), nil
}

func (p kerfProgram) readHelp() (h kerfHelp, err error) {
	h.load, err = p.help("load")
	if err != nil {
		return h, err
	}
	h.startVerb = "start"
	h.start, err = p.help("start")
	if err != nil {
		h.startVerb = "exec"
	}
	return h, nil
}

// hasRing reports whether the kernel has given the instance a message ring, which vsock and the console need.
func (p kerfProgram) hasRing(r request, found bool) (bool, error) {
	if r.asksRing || !found {
		return true, nil
	}
	help, err := p.help("create")
	return !help.Lists("--static"), err // an earlier kerf does not ask for the ring
}

// setOptions divides the user's options between kerf's verbs, and adds our words to the kernel command line.
func (k *Kerf) setOptions(cfg KerfConfig, help kerfHelp) error {
	load, start := launchers.DivideKerfOptions(cfg.Args, help.load, help.start)
	const moveCommand = "\n  -> give the command to --exec, or to mknetd child initrd"
	hasCommand := launchers.HasKerfCommand(load)
	switch {
	case slices.Contains(start, "--attach") || slices.Contains(start, "-a"):
		return errors.New("leave out kerf's --attach: child run shows the console, and kerf console takes input")
	case launchers.HasKerfCommand(start):
		return errors.New("kerf would put its own words behind the -- of --append, where they have no effect" + moveCommand)
	case hasCommand && len(start) > 0:
		return fmt.Errorf("kerf would put the words of %s behind the -- of the kernel command line, where they have no effect%s",
			start[0], moveCommand)
	}
	words := []string{childboot.KeyMultikernel + "=1"}
	if !cfg.HasJob && cfg.User != "" {
		words = append(words, childboot.KeyUser+"="+cfg.User)
	}
	if !childboot.IsRoot(cfg.User) { // only the agent starts a program as another user
		words = append(words, "rdinit="+childboot.Agent)
	}
	if _, err := os.Stat(mkttyDevice); err == nil && !k.ownConsole {
		words = append(words, onlyErrors)
		console := (help.load + help.start).Console()
		switch {
		case help.startVerb == "exec":
			words = append(words, "console="+earlyConsole)
		case hasCommand && console != "": // kerf would add it behind the --, as an argument of that command
			words = append(words, "console="+console)
		}
	}
	k.loadArgs = launchers.WithKerfParameter(launchers.WithKerfCmdline(load), strings.Join(words, " "))
	k.startArgs = start
	k.startVerb = help.startVerb
	return nil
}

// findAgent reports whether the child's initramfs has mk-agent. Unless the user has asked for root, the agent must be
// the first process. If the kernel does not find the file of rdinit=, it starts the image's init as root.
func findAgent(cfg KerfConfig) (found bool, err error) {
	if path := launchers.KerfInitrd(cfg.Args); path != "" {
		found, err = initrd.HasAgent(path)
		if err != nil {
			return false, fmt.Errorf("--initrd: %w", err)
		}
	}
	const risk = "so the child's first program would be root, and would control this host\n  -> "
	switch {
	case childboot.IsRoot(cfg.User):
	case !found:
		return false, errors.New("the child has no initramfs with mk-agent, " + risk +
			"give --initrd a file of mknetd child initrd (not packed by lzma or lzo), or accept that with --user root")
	case slices.ContainsFunc(cfg.Args, func(arg string) bool { return strings.Contains(arg, "rdinit=") }):
		return false, errors.New("rdinit= replaces mk-agent, " + risk + "remove it, or accept that with --user root")
	}
	return found, nil
}
