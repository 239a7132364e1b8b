package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
)

// TestAdaptTheExample runs the first commands of the README's "Adapt the example" in an empty
// directory, with this checkout in place of a clone.
func TestAdaptTheExample(t *testing.T) {
	testlong.Skip(t)
	page, err := os.ReadFile("../README.md")
	if err != nil {
		t.Fatal(err)
	}
	sources, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n## Adapt the example\n")
	commands := regexp.MustCompile(`(?m)^(    .*\n)+`).FindString(section)
	const clone = "git clone https://github.com/consentd/consentd\n"
	if !strings.Contains(commands, clone) {
		t.Fatalf("first command block in the README section is missing \"git clone\":\n%s",
			commands)
	}
	commands = strings.Replace(commands, clone, "ln -s '"+sources+"' consentd\n", 1)
	shell := testexec.CommandContext(t.Context(), "sh", "-ec", commands)
	shell.Dir = t.TempDir()
	// The directory differs in each run, so Go's build cache only helps with -trimpath.
	shell.Env = append(os.Environ(), "GOFLAGS=-trimpath", "GOWORK=off")
	if out, err := shell.CombinedOutput(); err != nil {
		t.Errorf("README commands failed: %v\n%s", err, out)
	}
}
