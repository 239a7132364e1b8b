package datadir

import (
	"bytes"
	"maps"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/durable"
	"github.com/consentd/consentd/internal/test/testcrash"
)

// TestPolicyNotes records policy files by tenant, and reads them after a power loss.
func TestPolicyNotes(t *testing.T) {
	disk := testcrash.NewDisk()
	d := openTestDir(t, disk)
	if _, found, err := d.PolicyNote("shop"); found || err != nil {
		t.Errorf("a new directory has a note: %t, %v", found, err)
	}
	want := map[string]PolicyNote{
		"shop":                    {Sum: [32]byte{1}, Version: 7},
		"two\nwords, \"checksum:": {Sum: [32]byte{2}, Version: 1},
	}
	for tenant, note := range want {
		for _, noted := range []PolicyNote{{Version: 3}, note} {
			if err := d.NotePolicy(tenant, noted); err != nil {
				t.Fatal(err)
			}
		}
	}
	after := openTestDir(t, disk.CrashClone(vfs.CrashCloneCfg{}))
	for tenant, note := range want {
		if got, found, err := after.PolicyNote(tenant); got != note || !found || err != nil {
			t.Errorf("%q after a loss of power: %v, %t, %v, want %v", tenant, got, found, err, note)
		}
	}
}

// TestDamagedPolicyNotes: damage is an error, not a missing or a wrong record. The next write
// replaces the file.
func TestDamagedPolicyNotes(t *testing.T) {
	whole := formatPolicyNotes(map[string]PolicyNote{"shop": {Version: 7}})
	for at := range whole {
		damaged := bytes.Clone(whole)
		damaged[at] ^= 1
		if notes, ok := parsePolicyNotes(string(damaged)); ok {
			t.Fatalf("byte %d is damaged, and the notes are %v", at, notes)
		}
	}
	d := openTestDir(t, vfs.NewMem())
	if err := durable.WriteFile(d.fs, d.path, policyNotesFile, whole[:20]); err != nil {
		t.Fatal(err)
	}
	if _, found, err := d.PolicyNote("shop"); found || err == nil {
		t.Errorf("damaged notes are read: %t, %v", found, err)
	}
	if err := d.NotePolicy("shop", PolicyNote{Version: 8}); err != nil {
		t.Fatal(err)
	}
	if note, found, err := d.PolicyNote("shop"); note.Version != 8 || !found || err != nil {
		t.Errorf("the note written over damaged ones is %v, %t, %v", note, found, err)
	}
}

func FuzzParsePolicyNotes(f *testing.F) {
	f.Add(policyNotesTitle)
	f.Add(string(formatPolicyNotes(map[string]PolicyNote{
		"shop": {Version: 7}, "b\n": {Version: -1},
	})))
	f.Fuzz(func(t *testing.T, lines string) {
		for _, text := range []string{lines, lines + checksumLine(lines)} {
			notes, ok := parsePolicyNotes(text)
			if !ok {
				continue
			}
			if again, ok := parsePolicyNotes(string(formatPolicyNotes(notes))); !ok ||
				!maps.Equal(again, notes) {
				t.Errorf("%q says %v, and %v when written anew", text, notes, again)
			}
		}
	})
}
