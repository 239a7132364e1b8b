package datadir

import (
	"bytes"
	"maps"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/lib/durable"
	"github.com/consentd/consentd/internal/test/testcrash"
)

// TestPolicyNotes checks that the per-tenant policy file state survives a power loss.
func TestPolicyNotes(t *testing.T) {
	disk := testcrash.NewDisk()
	d := openTestDir(t, disk)
	if _, found, err := d.PolicyNote("shop"); found || err != nil {
		t.Errorf("PolicyNote() in a new directory: found = %t, err = %v, want false, nil",
			found, err)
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
			t.Errorf("PolicyNote(%q) after a power loss = %v, %t, %v, want %v, true, nil",
				tenant, got, found, err, note)
		}
	}
}

// TestDamagedPolicyNotes checks that corruption causes an error rather than a missing or incorrect
// record, and that the next write replaces the file.
func TestDamagedPolicyNotes(t *testing.T) {
	whole := formatPolicyNotes(map[string]PolicyNote{"shop": {Version: 7}})
	for at := range whole {
		damaged := bytes.Clone(whole)
		damaged[at] ^= 1
		if notes, ok := parsePolicyNotes(string(damaged)); ok {
			t.Fatalf("parsePolicyNotes() with byte %d corrupted = %v, true, want false", at, notes)
		}
	}
	d := openTestDir(t, vfs.NewMem())
	if err := durable.WriteFile(d.fs, d.path, policyNotesFile, whole[:20]); err != nil {
		t.Fatal(err)
	}
	if _, found, err := d.PolicyNote("shop"); found || err == nil {
		t.Errorf("PolicyNote() on a truncated file: found = %t, err = %v, want false and an error",
			found, err)
	}
	if err := d.NotePolicy("shop", PolicyNote{Version: 8}); err != nil {
		t.Fatal(err)
	}
	if note, found, err := d.PolicyNote("shop"); note.Version != 8 || !found || err != nil {
		t.Errorf("PolicyNote() after overwriting a corrupt file = %v, %t, %v, want version 8, "+
			"true, nil", note, found, err)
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
				t.Errorf("round trip of %q = %v, want %v", text, again, notes)
			}
		}
	})
}
