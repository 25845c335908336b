package initrd

import "os"

const (
	mebibyte = 1 << 20
	// kernelBytes is the memory of a kernel and the agent without any file. It is enough for Debian's
	// cloud kernels 6.1 and 7.3 on x86.
	kernelBytes = 96 * mebibyte
	// memoryStepMiB rounds the result, which is an estimate.
	memoryStepMiB = 16
	// headerBytes is the most that an entry takes in the archive beside its name and content.
	headerBytes = 110 + 8
)

// MemoryMiB returns the memory with which a child boots the archive and goes online. Its job needs
// more, and so does another archive in the same file.
func (a *Archive) MemoryMiB() int { return a.memoryMiB }

// bootMemoryMiB follows the way in which the kernel unpacks. The archive stays in memory until the
// end (init/initramfs.c). The files go to a tmpfs, which may take half of the other pages, and as
// many inodes (shmem_default_max_blocks and shmem_default_max_inodes in mm/shmem.c).
func bootMemoryMiB(entries []*entry) int {
	pageBytes := int64(os.Getpagesize())
	var archiveBytes, pages int64 // compression only makes the archive smaller
	seen := map[inode]bool{}
	for _, e := range entries {
		archiveBytes += headerBytes + int64(len(e.path))
		if e.inode != (inode{}) && seen[e.inode] {
			continue
		}
		seen[e.inode] = true
		archiveBytes += e.size
		pages += divideUp(e.size, pageBytes)
	}
	inodes := int64(len(entries)) // tmpfs also counts each hard link
	total := kernelBytes + archiveBytes + 2*max(pages, inodes)*pageBytes
	total += total / 32 // the kernel's tables grow with the memory; struct page alone takes 1/64
	return int(divideUp(total, memoryStepMiB*mebibyte)) * memoryStepMiB
}

func divideUp(a, b int64) int64 { return (a + b - 1) / b }
