package child

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/internal/child/childboot"
	"mknet/internal/child/preset"
	"mknet/internal/link/linkconfig"
	"mknet/internal/linux/unixfd"
	"mknet/spec/endpoint"
	"mknet/spec/pump"
)

const tokenName = "token"

// identity belongs to one boot.
type identity struct {
	sandbox endpoint.Sandbox
	cmdline string // words for the kernel command line; they have the first token
	// tokenDir is a tmpfs that is mounted nowhere, so no end of this process leaves a token behind.
	// The shims of the boot keep the current token in it.
	tokenDir *os.File
}

func newIdentity(ep endpoint.Endpoint, agent Agent, takesJob bool) (identity, error) {
	var token pump.Token
	_, _ = rand.Read(token[:]) // it never fails
	id := identity{sandbox: endpoint.Sandbox{ID: ep.ContainerID, Generation: strings.ToLower(rand.Text()[:12])}}

	words := []string{
		childboot.KeySandbox + "=" + id.sandbox.ID,
		childboot.KeyGeneration + "=" + id.sandbox.Generation,
		childboot.KeyToken + "=" + hex.EncodeToString(token[:]),
	}
	if agent.listen != "" {
		words = append(words, childboot.KeyListen+"="+agent.listen)
	}
	if agent.sandboxed {
		words = append(words, childboot.KeyKnock+"="+preset.KnockURL)
	}
	if takesJob {
		words = append(words, childboot.KeyJobs+"=1")
	}
	if ep.Mode.HasNIC() {
		words = append(words, childboot.KeyNIC+"=1")
	}
	if agent.absent {
		words = append(words, childboot.KeyLink+"="+linkconfig.Encode(linkconfig.Of(ep, endpoint.ChildLink+"0")))
	}
	id.cmdline = strings.Join(words, " ")

	var err error
	id.tokenDir, err = newTokenDir(token)
	if err != nil {
		return identity{}, fmt.Errorf("keep the child's token: %w", err)
	}
	return id, nil
}

func newTokenDir(token pump.Token) (*os.File, error) {
	// The shim reads bytes from the child, so it gets little room.
	options := map[string]string{"mode": "0700", "size": "1m", "nr_inodes": "64"}
	dir, err := unixfd.NewMount("tmpfs", options, unix.MOUNT_ATTR_NOEXEC|unix.MOUNT_ATTR_NODEV)
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), tokenName), token[:], 0o400); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	return dir, nil
}
