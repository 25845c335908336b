package run

import (
	"cmp"
	"fmt"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// account is the user who runs a command, and who owns the sockets of a relay.
type account struct {
	syscall.Credential
	name, home string
}

const nobody = "65534"

// findAccount reads USER or UID, and an optional :GROUP. The default is the user of sudo, or else nobody.
func findAccount(given string) (a account, err error) {
	if given == "" && bySudo() {
		given = os.Getenv("SUDO_UID") + ":" + cmp.Or(os.Getenv("SUDO_GID"), nobody)
		a.name = os.Getenv("SUDO_USER")
	}
	name, group, _ := strings.Cut(cmp.Or(given, nobody), ":")
	u, err := lookUpUser(name, a.name)
	if err != nil {
		return a, fmt.Errorf("--user %q: is not in /etc/passwd; for another user give UID:GID", given)
	}
	groups, _ := u.GroupIds() // without /etc/group the command only has less
	if g, err := user.LookupGroup(group); err == nil {
		group = g.Gid
	}
	var known bool
	a.Gid, known = parseID(cmp.Or(group, u.Gid))
	if !known {
		return a, fmt.Errorf("--user %q: the group is not in /etc/group", given)
	}
	a.Uid, _ = parseID(u.Uid) // package user has checked it
	a.name = u.Username
	a.home = u.HomeDir
	for _, text := range groups {
		if id, ok := parseID(text); ok {
			a.Groups = append(a.Groups, id)
		}
	}
	return a, nil
}

// lookUpUser takes a number also without an entry in /etc/passwd, where the users of a directory service are missing.
func lookUpUser(nameOrID, sudoName string) (*user.User, error) {
	u, err := user.Lookup(nameOrID)
	if _, numeric := parseID(nameOrID); err == nil || !numeric {
		return u, err
	}
	if u, err := user.LookupId(nameOrID); err == nil {
		return u, nil
	}
	return &user.User{
		Uid:      nameOrID,
		Gid:      nobody,
		Username: cmp.Or(sudoName, nameOrID),
		HomeDir:  "/nonexistent",
	}, nil
}

func bySudo() bool { return os.Getenv("SUDO_UID") != "" && os.Getenv("SUDO_UID") != "0" }

// parseID refuses the highest number, which means "no change" to the kernel.
func parseID(text string) (uint32, bool) {
	id, err := strconv.ParseUint(text, 10, 32)
	return uint32(id), err == nil && id != 1<<32-1
}

// denySocket makes sure that the user cannot open the socket, by which it could change its own
// policy. A mount over the socket would not do: it ends if mknetd restarts.
func (a *account) denySocket(socket string) error {
	var s syscall.Stat_t
	if err := syscall.Stat(socket, &s); err != nil {
		return &os.PathError{Op: "stat", Path: socket, Err: err}
	}
	forGroup := s.Mode&syscall.S_IWGRP != 0
	switch {
	case a.Uid == 0 || a.Uid == s.Uid:
		return fmt.Errorf("--user %s: owns mknetd's files and socket, so the command could change its own policy: name another user", a.name)
	case s.Mode&syscall.S_IWOTH != 0:
		return fmt.Errorf("all users may open %s, so the command could change its own policy: restart mknetd", socket)
	case forGroup && a.Gid == s.Gid:
		return fmt.Errorf("the group of user %s may open %s (key socketGroup): name another one with --user %[1]s:GROUP", a.name, socket)
	}
	a.Groups = slices.DeleteFunc(a.Groups, func(id uint32) bool { return forGroup && id == s.Gid })
	return nil
}
