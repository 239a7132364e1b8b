package lists

import (
	"archive/zip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// now is the current time in tests.
var now = time.Date(2026, 6, 1, 12, 0, 0, 0, time.UTC)

// must returns a function that fails the test on an error, and otherwise returns the value.
func must[T any](t rapid.TB) func(T, error) T {
	t.Helper()
	return func(v T, err error) T {
		t.Helper()
		noError(t, err)
		return v
	}
}

func noError(t rapid.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// equal reports a diff if got and want differ.
func equal[T any](t rapid.TB, name string, got, want T) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s: mismatch (-want +got):\n%s", name, diff)
	}
}

// hasText checks that got, an error or a string, contains want.
func hasText(t rapid.TB, name string, got any, want string) {
	t.Helper()
	if text := fmt.Sprint(got); !strings.Contains(text, want) {
		t.Errorf("%s: got %q, want it to contain %q", name, text, want)
	}
}

// writeList writes a file to a temporary directory, and returns its path.
func writeList(t *testing.T, name, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	noError(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

// packZIP returns a ZIP. The entries alternate between names and contents.
func packZIP(t *testing.T, entries ...string) string {
	t.Helper()
	var packed strings.Builder
	archive := zip.NewWriter(&packed)
	for i := 0; i < len(entries); i += 2 {
		w := must[io.Writer](t)(archive.CreateHeader(&zip.FileHeader{Name: entries[i]}))
		must[int](t)(io.WriteString(w, entries[i+1]))
	}
	noError(t, archive.Close())
	return packed.String()
}

func writeZIP(t *testing.T, entries ...string) string {
	t.Helper()
	return writeList(t, "lists.zip", packZIP(t, entries...))
}

// openList opens the lists at paths, and fails the test on an error.
func openList(t *testing.T, o Options, paths ...string) *Reader {
	t.Helper()
	if o.Now.IsZero() {
		o.Now = now
	}
	r := must[*Reader](t)(Open(paths, o))
	t.Cleanup(func() { noError(t, r.Close()) })
	return r
}

// readAll returns the remaining rows.
func readAll(t *testing.T, r *Reader) []Row {
	t.Helper()
	var rows []Row
	row, err := r.Next()
	for ; err == nil; row, err = r.Next() {
		rows = append(rows, row)
	}
	if !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	return rows
}

// readList parses text as a list, and returns its rows.
func readList(t *testing.T, o Options, text string) []Row {
	t.Helper()
	return readAll(t, openList(t, o, writeList(t, "list.csv", text)))
}

// outcomes returns the outcome of each row of a list.
func outcomes(t *testing.T, o Options, list string) string {
	t.Helper()
	return outcomesOf(t, openList(t, o, writeList(t, "list.csv", list)))
}

func outcomesOf(t *testing.T, r *Reader) string {
	t.Helper()
	var words []string
	for _, row := range readAll(t, r) {
		words = append(words, outcome(row))
	}
	return strings.Join(words, " ")
}

// openError opens the lists at paths, and returns the error, if any.
func openError(t *testing.T, o Options, paths ...string) error {
	t.Helper()
	r, err := Open(paths, o)
	if err == nil {
		noError(t, r.Close())
	}
	return err
}

func listError(t *testing.T, o Options, list string) error {
	t.Helper()
	return openError(t, o, writeList(t, "list.csv", list))
}

// formatRow formats a row as a single line for table-driven tests.
func formatRow(row Row) string {
	if row.Err != nil {
		return "! " + row.Err.Error()
	}
	var parts []string
	for _, e := range row.Events {
		parts = append(parts, formatEvent(e))
	}
	if row.LeftOut != nil {
		parts = append(parts, "but "+row.LeftOut.Error())
	}
	return strings.Join(parts, "; ")
}

// enumName returns an enum value's name in lowercase, without its type prefix.
func enumName(value fmt.Stringer, prefix string) string {
	return strings.ToLower(strings.TrimPrefix(value.String(), prefix))
}

func formatEvent(e *consentv1.Event) string {
	scope := slices.Concat(e.Scope.GetPermissions(), e.Scope.GetPurposes(), e.Scope.GetChannels())
	if len(scope) == 0 {
		scope = []string{"all"}
	}
	parts := []string{
		enumName(e.Kind, "EVENT_KIND_"), formatTime(e.OccurredAt), strings.Join(scope, ","),
	}
	add := func(isSet bool, format string, values ...any) {
		if isSet {
			parts = append(parts, fmt.Sprintf(format, values...))
		}
	}
	add(e.Undated, "undated")
	if ev := e.Evidence; ev != nil {
		add(ev.NoticeVersion != 0, "v%d", ev.NoticeVersion)
		add(len(ev.NoticeHash) > 0, "#%.2x", ev.NoticeHash)
		add(ev.Method != 0 || ev.Source != "" || ev.Reference != "", "by %s from %s in %s",
			enumName(ev.Method, "METHOD_"), ev.Source, ev.Reference)
	}
	if terms := e.Terms; terms != nil {
		add(true, "explicit=%t from=%s until=%s", terms.Explicit, formatTime(terms.ValidFrom),
			formatTime(terms.ExpiresAt))
	}
	add(e.Objection != 0, "to %s", enumName(e.Objection, "OBJECTION_KIND_"))
	if a := e.Attributes; a != nil {
		add(a.Relationship != 0, "%s", enumName(a.Relationship, "RELATIONSHIP_"))
		add(a.AddressFromSale != nil, "sale=%t", a.GetAddressFromSale())
		add(a.OptOutNoticeGiven != nil, "notice=%t", a.GetOptOutNoticeGiven())
		add(a.ContractActive != nil, "contract=%t", a.GetContractActive())
		add(a.Business != nil, "business=%t", a.GetBusiness())
		add(a.GuardianAuthorised != nil, "guardian=%t", a.GetGuardianAuthorised())
		add(a.BirthDate != nil, "born=%s", a.GetBirthDate())
		add(a.Country != nil, "country=%s", a.GetCountry())
	}
	return strings.Join(parts, " ")
}

func formatTime(at *timestamppb.Timestamp) string {
	if at == nil {
		return "-"
	}
	return at.AsTime().Format("2006-01-02T15:04:05.999")
}
