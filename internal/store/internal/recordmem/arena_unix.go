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

	// chunksAreMapped indicates that chunks must be released with unmapChunk.
	chunksAreMapped = true
)

// mapChunk maps a chunk outside the Go heap. The chunk is aligned to huge pages and requests them:
// a lookup touches two random addresses, and with small pages each would miss the TLB as well as
// the cache.
func mapChunk() (*chunk, error) {
	// The kernel doesn't guarantee alignment, so map one extra huge page and trim both ends.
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
		// A failure only affects performance.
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

// freeChunk frees a chunk that readers may still access. It atomically replaces the mapping with
// read-only zero pages, which don't count toward resident memory or RLIMIT_DATA.
func freeChunk(c *chunk) {
	// On failure, the chunk stays resident until unmapChunk.
	_, _ = unix.MmapPtr(-1, 0, unsafe.Pointer(c), uintptr(chunkBytes), unix.PROT_READ,
		unix.MAP_ANON|unix.MAP_PRIVATE|unix.MAP_FIXED)
}

// trimChunk returns an empty chunk's pages to the OS. The chunk stays readable and writable. A
// racing reader may see arbitrary content, as in a reused chunk.
func trimChunk(c *chunk) {
	// On failure, the pages stay resident until they are reused.
	_ = unix.Madvise(unsafe.Slice((*byte)(unsafe.Pointer(c)), chunkBytes), unix.MADV_DONTNEED)
}

func unmapChunk(c *chunk) {
	// Munmap fails only for an address that was never mapped.
	_ = unix.MunmapPtr(unsafe.Pointer(c), uintptr(chunkBytes))
}
