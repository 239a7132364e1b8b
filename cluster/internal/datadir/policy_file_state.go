package datadir

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// policyNotesFile stores each tenant's PolicyNote in the data directory. Older versions ignore it.
const policyNotesFile = "policy-files"

const policyNotesTitle = "consentd policy files, format 1\n"

// PolicyNote records which policy file a replica loaded for a tenant at its last startup.
type PolicyNote struct {
	Sum     [sha256.Size]byte // SHA-256 of the file
	Version int64             // the tenant's latest policy version after startup
}

// PolicyNote returns the policy file state saved for a tenant at the last startup. found is false
// if none was saved, for example by an older version. It returns an error if the file can't be
// read.
func (d *Dir) PolicyNote(tenant string) (note PolicyNote, found bool, err error) {
	notes, err := d.policyNotes()
	note, found = notes[tenant]
	return note, found, err
}

// NotePolicy replaces the note for a tenant durably. It must not be called concurrently.
func (d *Dir) NotePolicy(tenant string, note PolicyNote) error {
	notes, _ := d.policyNotes() // on error, overwrite the damaged file
	if notes[tenant] == note {
		return nil
	}

	notes[tenant] = note
	return d.Write(policyNotesFile, string(formatPolicyNotes(notes)))
}

// policyNotes loads each tenant's PolicyNote. It returns an empty, non-nil map if the file is
// missing or on error.
func (d *Dir) policyNotes() (map[string]PolicyNote, error) {
	text, err := d.Read(policyNotesFile)
	if text == "" {
		return map[string]PolicyNote{}, err
	}

	notes, ok := parsePolicyNotes(text)
	if !ok {
		return map[string]PolicyNote{}, fmt.Errorf("%s is damaged", d.Join(policyNotesFile))
	}
	return notes, nil
}

// formatPolicyNotes returns a line for each tenant, and a checksum.
func formatPolicyNotes(notes map[string]PolicyNote) []byte {
	text := policyNotesTitle
	for _, tenant := range slices.Sorted(maps.Keys(notes)) {
		note := notes[tenant]
		text += fmt.Sprintf("%x %d %q\n", note.Sum, note.Version, tenant)
	}
	return []byte(text + checksumLine(text))
}

// parsePolicyNotes is the inverse of formatPolicyNotes. ok is false for any other text.
func parsePolicyNotes(text string) (notes map[string]PolicyNote, ok bool) {
	text, isIntact := cutChecksum(text)
	lines, hasTitle := strings.CutPrefix(text, policyNotesTitle)
	if !isIntact || !hasTitle {
		return nil, false
	}

	notes = map[string]PolicyNote{}
	for line := range strings.Lines(lines) {
		var sum []byte
		var version int64
		var tenant string
		_, err := fmt.Sscanf(line, "%x %d %q", &sum, &version, &tenant)
		if err != nil || len(sum) != sha256.Size {
			return nil, false
		}
		notes[tenant] = PolicyNote{Sum: [sha256.Size]byte(sum), Version: version}
	}
	return notes, true
}
