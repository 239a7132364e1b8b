package certs

import (
	"bytes"
	"crypto/x509"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testca"
)

// open opens a certificate store with the same options as the API server.
func open(tb testing.TB, files *testca.Files, log *logtest.Recorder) *Store {
	tb.Helper()
	store, err := Open(Options{
		Files: Files(*files), Logger: log.Logger(), Now: time.Now, PrivateKey: true,
	})
	if err != nil {
		tb.Fatal(err)
	}
	return store
}

// TestOpenRejectsInvalidFiles checks that Open reports both the file and the cause when it rejects
// a file.
func TestOpenRejectsInvalidFiles(t *testing.T) {
	ca := testca.New(t)
	other := ca.Issue(t, "other")
	tests := []struct {
		name  string
		spoil func(*testca.Files) error
		want  []string // expected error substrings
	}{
		{"no certificate", func(f *testca.Files) error { return os.Remove(f.Cert) },
			[]string{"failed to read the certificate", "peer.crt"}},
		{"no key", func(f *testca.Files) error { return os.Remove(f.Key) },
			[]string{"failed to read the private key", "peer.key"}},
		{"another's key", func(f *testca.Files) error { f.Key = other.Key; return nil },
			[]string{"don't match", other.Key, "its own key"}},
		{"world-readable key", func(f *testca.Files) error { return os.Chmod(f.Key, 0o644) },
			[]string{"is readable by every user", "mode 0644", "chmod o= "}},
		{"no CA", func(f *testca.Files) error { return os.Remove(f.CA) },
			[]string{"failed to read the CA", "ca.crt"}},
		{"key as the CA file", func(f *testca.Files) error { f.CA = f.Key; return nil },
			[]string{"has no CA certificate", "peer.key"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			files := ca.Issue(t, "api")
			if err := tt.spoil(files); err != nil {
				t.Fatal(err)
			}
			_, err := Open(Options{Files: Files(*files), Now: time.Now, PrivateKey: true})
			for _, want := range tt.want {
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("Open() = %v, want an error containing %q", err, want)
				}
			}
		})
	}
}

// TestGroupReadableKey checks that a group-readable private key is accepted, because a service
// account may get access through its group.
func TestGroupReadableKey(t *testing.T) {
	files := testca.New(t).Issue(t, "api")
	if err := os.Chmod(files.Key, 0o640); err != nil {
		t.Fatal(err)
	}
	open(t, files, &logtest.Recorder{})
}

// TestRefresh replaces the certificate and the key one at a time. The old pair stays in use until
// the new pair matches.
func TestRefresh(t *testing.T) {
	ca, book := testca.New(t), &logtest.Recorder{}
	files, next := ca.Issue(t, "api"), ca.Issue(t, "api")
	store := open(t, files, book)
	before := store.Current()
	replace := func(path, by string) {
		t.Helper()
		text, err := os.ReadFile(by)
		if err == nil {
			err = os.WriteFile(path, text, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		// Advance the mtime explicitly, because file system timestamps may be coarse.
		if err := os.Chtimes(path, time.Time{}, time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		store.Refresh()
	}
	replace(files.Cert, next.Cert)
	if store.Current() != before || store.Err() == nil {
		t.Errorf("Refresh() with a mismatched key: Err() = %v, want an error and the old "+
			"certificate", store.Err())
	}
	store.Refresh()
	if got := book.Warnings(); len(got) != 1 || !strings.Contains(got[0], "failed to load") {
		t.Errorf("logged warnings = %q, want exactly one containing \"failed to load\"", got)
	}
	replace(files.Key, next.Key)
	if store.Current() == before || store.Err() != nil {
		t.Errorf("Refresh() with a matching key: Err() = %v, want nil and the new certificate",
			store.Err())
	}
}

// TestRefreshWithOldTimes checks that Refresh detects replaced files that have the same size and
// mtime.
func TestRefreshWithOldTimes(t *testing.T) {
	ca := testca.New(t)
	files, next := ca.Issue(t, "api"), ca.Issue(t, "api")
	const size = 4096
	at := time.Now().Add(-time.Hour)
	for _, path := range []string{files.Cert, files.Key, next.Cert, next.Key} {
		text, err := os.ReadFile(path)
		if err == nil { // text around the PEM blocks is ignored
			text = append(text, bytes.Repeat([]byte("\n"), size-len(text))...)
			err = errors.Join(os.WriteFile(path, text, 0o600), os.Chtimes(path, at, at))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	store := open(t, files, &logtest.Recorder{})
	before := store.Current()
	if err := errors.Join(
		os.Rename(next.Cert, files.Cert), os.Rename(next.Key, files.Key),
	); err != nil {
		t.Fatal(err)
	}
	store.Refresh()
	if store.Current() == before || store.Err() != nil {
		t.Errorf("Refresh() after replacing the files: Err() = %v, want nil and the new "+
			"certificate", store.Err())
	}
}

// TestRequire checks that Refresh rejects a new certificate that fails the required check.
func TestRequire(t *testing.T) {
	ca := testca.New(t)
	files := ca.Issue(t, "api")
	store := open(t, files, &logtest.Recorder{})
	named := func(s *Set) error { return s.Chain[0].VerifyHostname("api") }
	if err := store.Require(named); err != nil {
		t.Fatal(err)
	}
	before := store.Current()
	ca.IssueInto(t, files, "a-longer-name")
	store.Refresh()
	if store.Current() != before || store.Err() == nil {
		t.Errorf("Refresh() with the wrong hostname: Err() = %v, want an error and the old "+
			"certificate", store.Err())
	}
}

// TestExpires checks that a certificate expires no later than an issuer included in its chain file.
func TestExpires(t *testing.T) {
	ca := testca.New(t) // valid for an hour
	files := ca.Issue(t, "api", func(c *x509.Certificate) {
		c.NotAfter = time.Now().Add(48 * time.Hour)
	})
	for _, tt := range []struct {
		name       string
		withIssuer bool
		want       time.Duration
	}{{"alone", false, 48 * time.Hour}, {"with its issuer", true, time.Hour}} {
		t.Run(tt.name, func(t *testing.T) {
			if tt.withIssuer {
				appendFile(t, files.Cert, files.CA)
			}
			set := open(t, files, &logtest.Recorder{}).Current()
			if got, want := set.Lifetime().Round(time.Hour), tt.want+time.Hour; got != want {
				t.Errorf("Lifetime() = %s, want %s", got, want)
			}
			left := time.Until(set.Expires())
			if left > tt.want || left < tt.want-10*time.Minute {
				t.Errorf("time until Expires() = %s, want about %s", left, tt.want)
			}
		})
	}
}

func appendFile(t *testing.T, to, from string) {
	t.Helper()
	first, err := os.ReadFile(to)
	if err != nil {
		t.Fatal(err)
	}
	second, err := os.ReadFile(from)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(to, append(first, second...), 0o600); err != nil {
		t.Fatal(err)
	}
}
