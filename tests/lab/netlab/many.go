package netlab

import (
	"fmt"
	"os/exec"
	"strings"
)

// Many runs count commands of ip(8) in one batch. format gets two numbers below 256, which differ for each command.
func Many(count int, format string) error {
	var batch strings.Builder
	for i := range count {
		fmt.Fprintf(&batch, format+"\n", i/256, i%256)
	}
	ip := exec.Command("ip", "-batch", "-")
	ip.Stdin = strings.NewReader(batch.String())
	if out, err := ip.CombinedOutput(); err != nil {
		return fmt.Errorf("ip %s: %w: %s", format, err, out)
	}
	return nil
}
