package datadir

import (
	"bytes"
	"slices"
)

// LoadStarts reads the start history, which contains a random id for each time the replica started.
func (d *Dir) LoadStarts() error {
	text, err := d.Read(startsFile)

	d.startsMu.Lock()
	defer d.startsMu.Unlock()

	// Drop a truncated id at the end, which would misalign all ids that AddStart appends.
	incomplete := len(text) % startBytes
	d.starts = []byte(text[:len(text)-incomplete])
	return Explain(err)
}

// AddStart durably appends an id to the start history. LoadStarts must be called first.
func (d *Dir) AddStart(number []byte) error {
	d.startsMu.Lock()
	d.starts = append(d.starts, number...)
	if len(d.starts) > maxStarts*startBytes {
		// The history is full. Drop the second-oldest id, because the oldest serves as the data
		// directory's identity.
		d.starts = slices.Delete(d.starts, startBytes, 2*startBytes)
	}
	d.startsMu.Unlock()

	return Explain(d.Write(startsFile, string(d.starts)))
}

// FirstStart returns the id of the first start, which identifies the directory.
func (d *Dir) FirstStart() []byte { return d.starts[:startBytes] }

// Start returns the directory's first and latest start ids, concatenated, or nil if it has none.
func (d *Dir) Start() []byte {
	d.startsMu.Lock()
	defer d.startsMu.Unlock()
	if len(d.starts) == 0 {
		return nil
	}
	return slices.Concat(d.FirstStart(), d.starts[len(d.starts)-startBytes:])
}

// Lacks reports whether a start id recorded by a peer is missing from this directory's start
// history. The argument is a value previously returned by Start.
func (d *Dir) Lacks(remembered []byte) bool {
	// Ignore start ids from a previous data directory that used the same node id.
	newest, isOfThisDir := bytes.CutPrefix(remembered, d.FirstStart())
	return isOfThisDir && !bytes.Contains(d.starts, newest)
}

// LacksStarts reports whether a member's directory has no start history, which means that only
// releases before 0.4.0 have used it. This version records a start before becoming a member, so a
// crash during bootstrap can't cause a false positive.
func (d *Dir) LacksStarts() bool {
	return d.Binding().State == StateMember && d.Start() == nil
}
