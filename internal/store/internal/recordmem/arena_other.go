//go:build !(linux || darwin || freebsd || netbsd || openbsd) || race

package recordmem

// mapChunk allocates a chunk on the Go heap, where it isn't scanned but counts toward the GC
// target. This version is for systems without mmap, and for the race detector, which only sees
// Go-managed memory.
func mapChunk() (*chunk, error) { return new(chunk), nil }

// chunksAreMapped is false, because the garbage collector frees a chunk after its last reader.
const chunksAreMapped = false

func freeChunk(*chunk) {}

func trimChunk(*chunk) {}

func unmapChunk(*chunk) {}
