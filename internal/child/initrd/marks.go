package initrd

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"slices"

	"mknet/internal/child/childboot"
)

// addMarks puts a mark at each end of the archive. A kernel boots also if it has unpacked only a
// part, so the agent must be able to tell.
func (a *Archive) addMarks() error {
	dir := childboot.Archives + "/" + fingerprint(a.tree.entries)
	if len(a.added) > 0 {
		a.tree.entries = append(a.tree.entries, dataEntry(dir+"/"+childboot.Added, a.added))
	}
	a.memoryMiB = bootMemoryMiB(a.tree.entries)
	mark, err := json.Marshal(childboot.Mark{MemoryMiB: a.memoryMiB})
	if err != nil {
		return err
	}
	// The first entry is the parent of these.
	a.tree.entries = slices.Insert(a.tree.entries, 1,
		directoryEntry(childboot.Archives), directoryEntry(dir), dataEntry(dir+"/"+childboot.FirstMark, mark))
	a.tree.entries = append(a.tree.entries, dataEntry(dir+"/"+childboot.LastMark, mark))
	return nil
}

// fingerprint tells an archive from others that the user joins with it. A random name would give
// other bytes for equal input.
func fingerprint(entries []*entry) string {
	hash := crc32.NewIEEE()
	for _, e := range entries {
		hash.Write(fmt.Appendf(nil, "%s\x00%d %d\x00", e.path, e.size, e.mtime))
		hash.Write(e.data)
	}
	return fmt.Sprintf("%x", hash.Sum(nil))
}
