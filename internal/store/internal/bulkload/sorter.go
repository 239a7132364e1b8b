package bulkload

import (
	"bytes"
	"cmp"
	"container/heap"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/store/internal/spool"
)

const (
	// runBytes is the amount of data that a Sorter sorts in memory.
	runBytes = 8 << 20
	// chunksPerRun is the number of files into which each sorted batch (a run) is split. The merge
	// holds one such chunk per run in memory.
	chunksPerRun = 64
)

// Sorter is an external merge sort of key-value pairs. Its runs are compressed, and their disk
// space is freed as they are merged.
type Sorter struct {
	fs       vfs.FS
	dir      string
	runBytes int

	buffer  []byte // the pairs of the next run: see appendPair
	offsets []int  // start of each pair in buffer
	runs    []*spool.Spool
}

// NewSorter returns a sorter with its files in a directory, which the caller must remove.
func NewSorter(fs vfs.FS, dir string) *Sorter {
	return &Sorter{fs: fs, dir: dir, runBytes: runBytes}
}

// Add copies a pair, replacing any earlier one with the same key. The key must not be empty.
func (s *Sorter) Add(key, value []byte) error {
	s.offsets = append(s.offsets, len(s.buffer))
	s.buffer = appendPair(s.buffer, key, value)
	if len(s.buffer) < s.runBytes {
		return nil
	}
	return s.endRun(0)
}

// endRun sorts the buffer and writes it out as a run, keeping up to memoryBytes in memory.
func (s *Sorter) endRun(memoryBytes int) error {
	slices.SortFunc(s.offsets, func(a, b int) int {
		keyA, _ := cutField(s.buffer[a:])
		keyB, _ := cutField(s.buffer[b:])
		return cmp.Or(bytes.Compare(keyA, keyB), a-b)
	})

	run := spool.New(spool.Options{
		FS:          s.fs,
		Dir:         s.fs.PathJoin(s.dir, fmt.Sprintf("run-%06d", len(s.runs))),
		ChunkBytes:  s.runBytes / chunksPerRun,
		MemoryBytes: memoryBytes,
	})
	for _, offset := range s.offsets {
		_, _, rest := cutPair(s.buffer[offset:])
		run.Add(s.buffer[offset : len(s.buffer)-len(rest)])
	}
	run.End()

	s.runs = append(s.runs, run)
	s.buffer, s.offsets = s.buffer[:0], s.offsets[:0]
	return run.Err()
}

// Drain calls f for all pairs in the order of their keys, until f returns an error. Key and value
// are valid only during the call. The sorter is empty afterwards.
func (s *Sorter) Drain(f func(key, value []byte) error) error {
	if err := s.endRun(len(s.buffer)); err != nil {
		return err
	}
	runs := s.runs
	s.buffer, s.offsets, s.runs = nil, nil, nil

	var heads runHeap
	for number, run := range runs {
		head := &runHead{run: run, number: number}
		switch err := head.advance(); {
		case err == nil:
			heads = append(heads, head)
		case !errors.Is(err, io.EOF):
			return err
		}
	}
	heap.Init(&heads)

	// The last value added for a key wins, so look ahead and skip a pair if the next has the same
	// key.
	var key, value []byte
	for len(heads) > 0 {
		key = append(key[:0], heads[0].key...)
		value = append(value[:0], heads[0].value...)
		if err := heads.advance(); err != nil {
			return err
		}

		if isReplaced := len(heads) > 0 && bytes.Equal(heads[0].key, key); isReplaced {
			continue
		}
		if err := f(key, value); err != nil {
			return err
		}
	}
	return nil
}

// appendPair appends a key and a value, each preceded by its length.
func appendPair(dst, key, value []byte) []byte {
	dst = append(binary.AppendUvarint(dst, uint64(len(key))), key...)
	return append(binary.AppendUvarint(dst, uint64(len(value))), value...)
}

// cutPair decodes the first pair written by appendPair. The spool's checksums ensure that data is
// intact.
func cutPair(data []byte) (key, value, rest []byte) {
	key, rest = cutField(data)
	value, rest = cutField(rest)
	return key, value, rest
}

func cutField(data []byte) (field, rest []byte) {
	length, size := binary.Uvarint(data)
	return data[size:][:length], data[size:][length:]
}

// runHead is a merge cursor, positioned at a run's smallest remaining pair.
type runHead struct {
	run        *spool.Spool
	number     int
	key, value []byte
	rest       []byte // the pairs that follow in the same chunk
}

// advance moves to the next pair, or returns io.EOF.
func (h *runHead) advance() (err error) {
	if len(h.rest) == 0 {
		if h.rest, err = h.run.Next(); err != nil {
			return err
		}
	}
	h.key, h.value, h.rest = cutPair(h.rest)
	return nil
}

// runHeap implements heap.Interface. Equal keys are ordered by run number.
type runHeap []*runHead

// advance moves past the smallest pair.
func (h *runHeap) advance() error {
	switch err := (*h)[0].advance(); {
	case err == nil:
		heap.Fix(h, 0)
	case errors.Is(err, io.EOF):
		heap.Pop(h)
	default:
		return err
	}
	return nil
}

func (h runHeap) Len() int      { return len(h) }
func (h runHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }

func (h runHeap) Less(i, j int) bool {
	return cmp.Or(bytes.Compare(h[i].key, h[j].key), h[i].number-h[j].number) < 0
}

func (h *runHeap) Push(head any) {
	*h = append(*h, head.(*runHead)) //nolint:errcheck // the heap has no other type
}

func (h *runHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
