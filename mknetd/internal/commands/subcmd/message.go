package subcmd

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"strings"

	"mknet/internal/linux/capability"
	"mknet/internal/text/cure"
	"mknet/internal/text/quote"
	specapi "mknet/spec/api"
	"mknet/spec/client"
)

// Message returns the text of an error, with the next step if there is one for all commands.
func Message(err error) string {
	text := err.Error()
	if refused, ok := errors.AsType[*specapi.Error](err); ok {
		text = withDetails(text, refused)
	} else if missing, ok := errors.AsType[*capability.Error](err); ok && missing.NeedsRoot {
		text = strings.Replace(text, missing.Error(), missing.What+cure.Arrow+RunAsRoot(), 1)
	} else if step := nextStep(err); step != "" {
		text += cure.Arrow + step
	}
	return quote.Lines(text)
}

// withDetails takes a refusal's code out of a text, because that is for programs. It adds the
// details that the text lacks, above any advice.
func withDetails(text string, refused *specapi.Error) string {
	var details strings.Builder
	for _, detail := range refused.Details {
		if !strings.Contains(text, detail) {
			details.WriteString("\n  " + quote.Line(detail))
		}
	}
	text = strings.Replace(text, refused.Error(), refused.Message, 1)
	cause, _ := cure.Split(text)
	return cause + details.String() + text[len(cause):]
}

// RunAsRoot tells an ordinary user how to repeat the command as root.
func RunAsRoot() string { return capability.AsRoot + ": " + cure.RepeatAsRoot() }

func nextStep(err error) string {
	if errors.Is(err, fs.ErrPermission) && os.Geteuid() != 0 {
		return RunAsRoot()
	}
	if missing, ok := errors.AsType[*exec.Error](err); ok && strings.HasPrefix(missing.Name, "iptables") {
		return cure.GetIPTables()
	}
	if errors.Is(err, client.ErrUnreachable) {
		return cure.For(err)
	}
	return ""
}
