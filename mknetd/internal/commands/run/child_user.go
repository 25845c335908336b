package run

import (
	"fmt"
	"path/filepath"
	"slices"

	"mknet/internal/job/workload"
)

// chooseAccounts sets the users of a strict job, and returns its variables. --user root changes only the user in the
// child. The launcher and the file servers then run as they would without the flag.
func (j *childJob) chooseAccounts() (env workload.Environment, err error) {
	given := j.options.exec.user
	j.account, env, err = accountFor(j.who, given)
	if err != nil || j.account.Uid != 0 {
		return env, err
	}
	root := j.account
	j.root = &root
	j.account, env, err = accountFor(j.who, "")
	return rootVariables(env, root, j.account), err
}

// rootVariables changes the variables of a user as sudo does, but keeps the home. git trusts the files of SUDO_UID.
func rootVariables(env workload.Environment, root, user account) workload.Environment {
	env = env.With("USER", root.name).With("LOGNAME", root.name)
	env = env.With("SUDO_USER", user.name).With("SUDO_UID", fmt.Sprint(user.Uid)).With("SUDO_GID", fmt.Sprint(user.Gid))
	for _, dir := range []string{"/usr/local/sbin", "/usr/sbin", "/sbin"} {
		path := env.Get("PATH")
		if path != "" && !slices.Contains(filepath.SplitList(path), dir) { // the agent's default has them
			env = env.With("PATH", path+":"+dir)
		}
	}
	return env
}

// accountNote names the rights that a failed job did not have, if the user may not expect that.
func (j *childJob) accountNote() string {
	if j.root != nil && j.who.User == nil && !bySudo() {
		return "the job was root only in its kernel. It used the host's files as nobody, who may not write to yours. " +
			"If it needs them, start `mknetd run` as an ordinary user"
	}
	return accountNote(j.who, j.options.exec.user)
}
