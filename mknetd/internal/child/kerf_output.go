package child

import (
	"bufio"
	"io"
	"os"
	"regexp"
	"time"

	"mknet/internal/childboot"
	"mknet/internal/lazyre"
)

// outputGrace is how long a helper of kerf may keep its output open after kerf has ended.
const outputGrace = time.Second

var tokenWord = lazyre.New(regexp.QuoteMeta(childboot.KeyToken) + `=[0-9a-f]+`)

// withoutToken calls run with a pipe, and copies that to out without the token. `kerf load -v` prints
// the kernel command line, and the output often goes to a log.
func withoutToken(out io.Writer, run func(pipe *os.File) error) error {
	pipe, pipeEnd, err := os.Pipe()
	if err != nil {
		return err
	}
	defer pipe.Close()
	copied := make(chan struct{})
	go func() {
		defer close(copied)
		lines := bufio.NewReader(pipe)
		for {
			line, err := lines.ReadString('\n')
			_, _ = io.WriteString(out, tokenWord().ReplaceAllString(line, childboot.KeyToken+"=HIDDEN")) // kerf must not block
			if err != nil {
				return
			}
		}
	}()
	err = run(pipeEnd)
	pipeEnd.Close()
	_ = pipe.SetReadDeadline(time.Now().Add(outputGrace)) // a pipe takes deadlines
	<-copied
	return err
}
