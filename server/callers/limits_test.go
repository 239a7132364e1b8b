package callers

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// numbered returns a callers file that repeats a line, with each %d replaced by the line's number.
func numbered(first, line string, count int) []byte {
	text := []byte("callers:\n" + first)
	for i := range count {
		text = fmt.Appendf(text, line, i)
	}
	return text
}

const realisticCaller = "  sidecar-%05[1]d:\n    token_sha256: [%064[1]d]\n" +
	"    roles: [check-only, follow]\n    expires: 2099-06-30\n"

func TestTenThousandCallers(t *testing.T) {
	list, err := Parse(numbered("", realisticCaller, 10_000), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if list.ByName("sidecar-09999") == nil || list.ByName("sidecar") != nil {
		t.Error("ByName() doesn't find exactly the callers in the file")
	}
}

func TestTooLarge(t *testing.T) {
	longList := "  a: {certificate: a, roles: check, tenants: &t [" +
		strings.Repeat("shop,", 10_000) + "]}\n"

	for name, text := range map[string][]byte{
		"callers": numbered("", realisticCaller, 20_000),
		"aliases": numbered(longList, "  b%[1]d: {certificate: b%[1]d, tenants: *t}\n", 1000),
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "callers.yaml")
			if err := os.WriteFile(path, text, 0o600); err != nil {
				t.Fatal(err)
			}

			if _, err := Open(path, Options{}); !errors.Is(err, errTooLarge) {
				t.Errorf("Open() = %.200v, want %v", err, errTooLarge)
			}
			remove := func(text []byte) ([]byte, error) { return Remove(text, "a", time.Now()) }
			if err := EditFile(path, remove); !errors.Is(err, errTooLarge) {
				t.Errorf("EditFile() = %.200v, want %v", err, errTooLarge)
			}
		})
	}
}

// TestAddAtTheLimit checks that an edit can't produce a file that servers would reject.
func TestAddAtTheLimit(t *testing.T) {
	text := numbered("", realisticCaller, 1)
	text = append(text, strings.Repeat("#", maxFileBytes-len(text))...)

	entry := Entry{Name: "shop", Roles: []string{"check"}, Token: "token"}
	if _, err := Add(text, entry, time.Now()); !errors.Is(err, errTooLarge) {
		t.Errorf("Add() = %v, want %v", err, errTooLarge)
	}
}

func TestErrorsAreBounded(t *testing.T) {
	longKey := "  a: {? " + strings.Repeat("k", 100_000) + ": 1}\n"
	_, err := Parse(numbered(longKey, "  b%d: {x: 1}\n", 5000), time.Now())

	text := fmt.Sprint(err)
	if len(text) > 20_000 || !strings.Contains(text, "4901 more errors") {
		t.Errorf("Parse() = %d bytes that end in %q, want 100 errors and a count",
			len(text), text[max(0, len(text)-100):])
	}
}
