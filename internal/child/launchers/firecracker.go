package launchers

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"

	"mknet/internal/text/lazyre"
)

// firecrackerConfig has the parts of Firecracker's --config-file that matter to us.
type firecrackerConfig struct {
	Boot struct {
		Args string `json:"boot_args"`
	} `json:"boot-source"`
	NICs []firecrackerNIC `json:"network-interfaces"`
}

type firecrackerNIC struct {
	Device string `json:"host_dev_name"`
}

func parseFirecrackerConfig(text string) (config firecrackerConfig) {
	_ = json.Unmarshal([]byte(text), &config) // it may be another file, and Firecracker reports a wrong one
	return config
}

// Jail has the jailer's options. Firecracker's root is Base/NAME/ID/root, where NAME is the file name
// of ExecFile after symbolic links (Env::new in Firecracker's src/jailer/src/env.rs).
type Jail struct {
	Base, ExecFile, ID string
	UID, GID           int
}

const maxJailIDBytes = 64

var jailID = lazyre.New(`^[\pL\pN-]+$`)

// Jail returns nil if the launcher is not the jailer.
func (c Command) Jail() (*Jail, error) {
	if c.program != jailer {
		return nil, nil
	}
	if end := slices.Index(c.args[c.at:], "--"); end >= 0 { // the rest is for Firecracker
		c.args = c.args[:c.at+end]
	}
	values := map[string]string{"chroot-base-dir": "/srv/jailer"}
	for _, name := range []string{"chroot-base-dir", "exec-file", "id", "uid", "gid"} {
		for _, o := range c.options(name) {
			values[name] = o.value
		}
		if values[name] == "" {
			return nil, fmt.Errorf("the jailer needs --%s", name)
		}
	}
	if len(values["id"]) > maxJailIDBytes || !jailID.MatchString(values["id"]) {
		return nil, fmt.Errorf("the jailer's --id %q: must have at most 64 letters, digits and hyphens", values["id"])
	}
	uid, uidErr := strconv.ParseUint(values["uid"], 10, 32)
	gid, gidErr := strconv.ParseUint(values["gid"], 10, 32)
	if uidErr != nil || gidErr != nil {
		return nil, fmt.Errorf("the jailer's --uid %q and --gid %q: must be numbers", values["uid"], values["gid"])
	}
	return &Jail{
		Base:     values["chroot-base-dir"],
		ExecFile: values["exec-file"],
		ID:       values["id"],
		UID:      int(uid),
		GID:      int(gid),
	}, nil
}
