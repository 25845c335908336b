package command

import (
	"io"
	"os/exec"
	"testing"
	"testing/synctest"
	"time"

	"mknet/tests/lab/netlab"
)

func TestLeftoverIsKilledOnlyAfterItsTimeToEnd(t *testing.T) {
	cmd := exec.Command("sh", "-c", "trap '' TERM; echo; exec cat")
	in, err := cmd.StdinPipe()
	netlab.Must(t, err)
	out, err := cmd.StdoutPipe()
	netlab.Must(t, err)
	netlab.Must(t, cmd.Start())
	defer func() {
		_ = in.Close()
		_ = cmd.Wait() // the Supervisor may have reaped it
	}()
	_, err = out.Read(make([]byte, 1))
	netlab.Must(t, err)
	echoes := func() bool {
		_, _ = io.WriteString(in, "x") // the read fails too
		_, err := out.Read(make([]byte, 1))
		return err == nil
	}
	synctest.Test(t, func(t *testing.T) {
		go new(Supervisor).EndLeftovers()
		time.Sleep(termPatience - 1)
		before := echoes()
		time.Sleep(2 * killPatience)
		if after := echoes(); !before || after {
			t.Errorf("the process lives before the limit: %t, and after it: %t", before, after)
		}
	})
}
