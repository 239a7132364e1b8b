package cli

import (
	"os"
	"path/filepath"
	"testing"
)

func TestOutFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "out.csv")
	out, err := CreateAtomic(path)
	if err != nil {
		t.Fatal(err)
	}
	out.WriteString("half")
	out.Discard()
	if entries, _ := os.ReadDir(dir); len(entries) != 0 {
		t.Errorf("directory entries after Discard() = %v, want none", entries)
	}
	if out, err = CreateAtomic(path); err != nil {
		t.Fatal(err)
	}
	out.WriteString("whole")
	if _, err := os.Stat(path); err == nil {
		t.Error("output file exists before Commit()")
	}
	if err := out.Commit(); err != nil {
		t.Fatal(err)
	}
	out.Discard()
	if text, err := os.ReadFile(path); err != nil || string(text) != "whole" {
		t.Errorf("ReadFile() after Commit() = %q, %v, want \"whole\"", text, err)
	}
	if _, err := CreateAtomic(path, filepath.Join(dir, ".", "out.csv")); err == nil {
		t.Error("CreateAtomic(input file) succeeded, want an error")
	}
	if _, err := CreateAtomic(dir); err == nil {
		t.Error("CreateAtomic(directory) succeeded, want an error")
	}
}
