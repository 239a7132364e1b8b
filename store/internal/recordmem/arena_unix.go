//go:build (linux || darwin || freebsd || netbsd || openbsd) && !race

package recordmem

import (
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	chunkBytes    = int(unsafe.Sizeof(chunk{}))
	hugePageBytes = 2 << 20

	// adviseHugePage is MADV_HUGEPAGE, which only Linux has.
	adviseHugePage = 14

	// chunksAreMapped says that a chunk needs unmapChunk.
	chunksAreMapped = true
)

// mapChunk maps a chunk outside the Go heap. The chunk is aligned to huge pages and requests them:
// a lookup touches two random addresses, and with small pages each would miss the TLB as well as
// the cache.
func mapChunk() (*chunk, error) {
	// The kernel doesn't align a mapping. So it is a huge page too long, and both ends are trimmed.
	const all = chunkBytes + hugePageBytes
	base, err := unix.MmapPtr(-1, 0, nil, uintptr(all), unix.PROT_READ|unix.PROT_WRITE,
		unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return nil, err
	}

	head := (hugePageBytes - int(uintptr(base)%hugePageBytes)) % hugePageBytes
	start := unsafe.Add(base, head)
	if err := trim(base, head); err != nil {
		return nil, err
	}
	if err := trim(unsafe.Add(start, chunkBytes), all-head-chunkBytes); err != nil {
		return nil, err
	}

	if runtime.GOOS == "linux" {
		// The kernel may refuse the advice, which is slower, but correct.
		_ = unix.Madvise(unsafe.Slice((*byte)(start), chunkBytes), adviseHugePage)
	}
	return (*chunk)(start), nil
}

// trim unmaps a part of a mapping. The kernel refuses a length of 0.
func trim(at unsafe.Pointer, bytes int) error {
	if bytes == 0 {
		return nil
	}
	return unix.MunmapPtr(at, uintptr(bytes))
}

// freeChunk frees the memory of a chunk that readers may still use. It atomically replaces the
// mapping by read-only zeros, which count neither as resident memory nor against RLIMIT_DATA.
func freeChunk(c *chunk) {
	// If the kernel refuses, the chunk takes its memory until unmapChunk.
	_, _ = unix.MmapPtr(-1, 0, unsafe.Pointer(c), uintptr(chunkBytes), unix.PROT_READ,
		unix.MAP_ANON|unix.MAP_PRIVATE|unix.MAP_FIXED)
}

// trimChunk returns the pages of an empty chunk, which stays readable and writable. A reader that
// was overtaken may see any content, as in a chunk that is reused.
func trimChunk(c *chunk) {
	// If the kernel refuses, the pages stay resident until they are reused.
	_ = unix.Madvise(unsafe.Slice((*byte)(unsafe.Pointer(c)), chunkBytes), unix.MADV_DONTNEED)
}

func unmapChunk(c *chunk) {
	// Munmap fails only for an address that was never mapped.
	_ = unix.MunmapPtr(unsafe.Pointer(c), uintptr(chunkBytes))
}
