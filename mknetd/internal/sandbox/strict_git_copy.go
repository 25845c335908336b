package sandbox

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/quote"
	"mknet/mknetd/internal/sandbox/gitconfig"
)

// repositories keeps a command from planting a program that the user's git would start later.
type repositories struct {
	command *Command
	began   time.Time
	known   *gitSearch
	indexes map[string]version // by Git directory
	copies  []configCopy
}

// configCopy is a repository's configuration for the command. A symbolic link to it is mounted on the user's file. git
// follows that link, also with its lock and its rename. A file .git is written in place, so its copy is mounted itself.
type configCopy struct {
	path, private string
	cover         string // the file that is mounted on path
	text          string
	version       version // of the user's file, at the start
}

func (f *files) guardRepositories(known *gitSearch) error {
	c := f.command
	const tick = 20 * time.Millisecond // the clock of files is coarse
	f.git = &repositories{
		command: c,
		began:   time.Now().Add(-tick),
		known:   known,
		indexes: map[string]version{},
	}
	for _, path := range c.Strict.Writable { // else the command could move it out of sight of finish
		if err := f.guards.pinInside(path, f.home.dirs()); err != nil {
			return err
		}
	}
	for dir := range known.seenDirs {
		f.git.indexes[dir] = versionOf(dir + "/index")
	}
	for _, path := range known.controls {
		if err := f.guards.addInside(path, c.Strict.Writable, readByGit); err != nil {
			return err
		}
	}
	for _, path := range slices.Concat(known.configs, known.pointers) {
		if err := f.giveCopy(path); err != nil {
			return err
		}
	}
	return nil
}

func (f *files) giveCopy(path string) error {
	writable := f.command.Strict.Writable
	config := configCopy{path: resolved(path), version: versionOf(path)}
	_ = asUser(&f.command.User, func() error { // a file that the user cannot read is only guarded
		config.text = readSmall(config.path)
		return nil
	})
	isWhole := config.text != "" && int64(len(config.text)) == config.version.size
	if !isWhole || !withinAny(config.path, writable) || isReadOnly(config.path) {
		return f.guards.addInside(path, writable, readByGit)
	}
	if err := f.guards.pinInside(path, writable); err != nil {
		return err
	}
	config.private = fmt.Sprint(ownDir, "/git-", len(f.git.copies))
	err := asUser(&f.command.User, func() error { return os.WriteFile(config.private, []byte(config.text), 0o600) })
	if err != nil {
		return err
	}
	scratch, err := newScratch() // the command could replace the copy's own name
	if err != nil {
		return err
	}
	config.cover = scratch + "/cover"
	if filepath.Base(path) == ".git" {
		err = errors.Join(makeMountPoint(config.cover, false), bindAlone(config.private, config.cover))
	} else {
		err = os.Symlink(config.private, config.cover)
	}
	f.git.copies = append(f.git.copies, config)
	return errors.Join(err, bindAlone(config.cover, config.path))
}

// restore covers the files that the host has replaced.
func (r *repositories) restore() {
	for _, config := range r.copies {
		if !isMountPoint(unix.AT_FDCWD, config.path) {
			_ = bindAlone(config.cover, config.path) // the file has changed, so the user gets a warning
		}
	}
}

// finish returns warnings. All processes of the command must have ended.
func (r *repositories) finish() (warnings []string) {
	for _, config := range r.copies {
		_ = unix.Unmount(config.path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) // else the rename fails, and tells
		if versionOf(config.path) != config.version {
			warnings = append(warnings, hasChanged(config.path))
		}
	}
	err := asUser(&r.command.User, func() error {
		for _, config := range r.copies {
			warnings = append(warnings, r.carryBack(config)...)
		}
		return nil
	})
	if err != nil {
		warnings = append(warnings, fmt.Sprint("the command's changes to git's configuration are lost: ", err))
	}
	strict := *r.command.Strict
	strict.Writable = slices.Concat(strict.Writable, strict.Missing) // these reach the host next
	r.command = &Command{Env: r.command.Env, User: r.command.User, Strict: &strict}
	return append(warnings, r.disarmNew()...)
}

func (r *repositories) judge(gitDir string) gitconfig.Judge {
	return gitconfig.Judge{MayCheckOut: func(path string) bool {
		tree, isOurs := r.follow(gitDir, path)
		target, _ := strings.CutPrefix(readSmall(tree+"/.git"), "gitdir: ")
		isSubmodule := strings.Contains(gitDir, "/modules/") && resolved(gitPath("", tree, target)) == gitDir
		return isOurs && isSubmodule && !strings.Contains(tree+"/", "/.git/") // there a checkout could write hooks
	}}
}

func (r *repositories) carryBack(config configCopy) (warnings []string) {
	users := readSmall(config.path)
	if filepath.Base(config.path) == ".git" {
		if readSmall(config.private) != config.text {
			warnings = append(warnings, "dropped the command's change to "+quote.Word(config.path))
		}
		return warnings
	}
	merged, refused := r.judge(filepath.Dir(config.path)).Merge(users, config.text, readSmall(config.private))
	if len(refused) > 0 {
		warnings = append(warnings, fmt.Sprintf("dropped the command's changes to %s in %s. If you want them, repeat them outside",
			someOf(refused, quote.Word), quote.Word(config.path)))
	}
	if merged == users {
		return warnings
	}
	if err := replaceLocked(config.path, merged); err != nil {
		warnings = append(warnings, "the command's changes to git's configuration are lost: "+quote.Line(err.Error()))
	}
	return warnings
}

// replaceLocked writes a file as git does.
func replaceLocked(path, text string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	lock, err := os.OpenFile(path+".lock", os.O_WRONLY|os.O_CREATE|os.O_EXCL|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	_, err = lock.WriteString(text)
	err = errors.Join(err, lock.Chmod(info.Mode().Perm()), lock.Close())
	if err == nil {
		err = os.Rename(lock.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(lock.Name()))
	}
	return nil
}

// mostNames keeps a message on one line.
const mostNames = 8

func someOf(names []string, spell func(string) string) string {
	var words []string
	for _, name := range names[:min(len(names), mostNames)] {
		words = append(words, spell(name))
	}
	if len(names) > mostNames {
		return fmt.Sprintf("%s and %d more", strings.Join(words, ", "), len(names)-mostNames)
	}
	return strings.Join(words, ", ")
}
