// Package vendorlines writes and reads the lines of tcf.vendors in a policy, one for each vendor:
//
//	52: {consent: [1, 3, 4], interest: [2], flexible: [2], since: {4: 168}} # Name
//
// With 1,500 vendors, these lines make up almost the whole policy. They change weekly, and a
// replica parses every policy version at startup. This package is a fast path for lines in exactly
// this format. Anything else falls back to the much slower YAML parser.
package vendorlines

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/consentd/consentd/internal/lib/yamldoc"
	"github.com/consentd/consentd/tcf"
)

// The maximum values that a policy may use.
const (
	LastVendor  = 1<<16 - 1
	LastPurpose = 11
	LastVersion = 1<<16 - 1 // Global Vendor List version
)

var (
	knownPurposes = tcf.Purposes(1<<(LastPurpose+1) - 2)
	consentOnly   = tcf.PurposesOf(1, 3, 4, 5, 6)
)

// Normalize strips unknown purposes and legal bases that TCF forbids, which are invalid in a
// policy. The result is never more permissive than v.
func Normalize(v tcf.Vendor) tcf.Vendor {
	v.Consent &= knownPurposes
	v.Interest &= knownPurposes &^ consentOnly &^ v.Consent
	v.Flexible &= (v.Consent | v.Interest) &^ consentOnly
	return v
}

// Format returns the value of a vendor's line. The time of a deletion is rounded down to its day in
// UTC.
func Format(r tcf.Registration) string {
	var fields []string
	add := func(key string, purposes tcf.Purposes) {
		var ids []string
		for id := range purposes.All {
			ids = append(ids, strconv.Itoa(id))
		}
		if len(ids) > 0 {
			fields = append(fields, key+": ["+strings.Join(ids, ", ")+"]")
		}
	}

	add("consent", r.Consent)
	add("interest", r.Interest)
	add("flexible", r.Flexible)
	fields = appendVersions(fields, "since", r.Since)
	fields = appendVersions(fields, "flexible_since", r.FlexibleSince)
	if !r.Deleted.IsZero() {
		fields = append(fields, "deleted: "+r.Deleted.UTC().Format(time.DateOnly))
	}
	return "{" + strings.Join(fields, ", ") + "}"
}

// Versions maps each purpose to a Global Vendor List version, or 0.
type Versions = [LastPurpose + 1]uint16

// appendVersions appends a field with the versions, unless there are none.
func appendVersions(fields []string, key string, versions Versions) []string {
	var pairs []string
	for purpose, version := range versions {
		if version > 0 {
			pairs = append(pairs, fmt.Sprintf("%d: %d", purpose, version))
		}
	}

	if len(pairs) == 0 {
		return fields
	}
	return append(fields, key+": {"+strings.Join(pairs, ", ")+"}")
}

// HasVersions reports whether a registration sets the "since" or "flexible_since" field.
func HasVersions(r tcf.Registration) bool {
	return r.Since != Versions{} || r.FlexibleSince != Versions{}
}

// Omitted holds the entries that Abridge removed, keyed by the line number of the preceding entry.
type Omitted map[int][]tcf.Registration

// Abridge keeps only the first of each sequence of consecutive vendor lines, and returns the others
// parsed. It leaves blank lines in their place, to preserve line numbers.
//
// Abridge doesn't parse YAML, so it may also match lines inside a multiline string. The caller must
// check that the first line of each sequence is a key in a block mapping.
func Abridge(document []byte) (abridged []byte, omitted Omitted) {
	// YAML has line breaks other than \n, which would make its line numbers differ from ours.
	newlines := bytes.Count(document, []byte("\n"))
	if !bytes.Contains(document, []byte("vendors")) ||
		yamldoc.LineOf(document, len(document)) != newlines+1 {
		return document, nil
	}

	omitted = Omitted{}
	entries := make([]tcf.Registration, 0, newlines+1)
	// run is the current sequence of vendor lines. Its indent is 0 if there is none.
	var run struct{ line, indent, firstEntry int }
	number := 0
	for line := range bytes.Lines(document) {
		number++
		text := bytes.TrimLeft(line, " ")
		indent := len(line) - len(text)

		entry, isEntry := parseLine(text)
		switch {
		case isEntry && indent > 0 && indent == run.indent:
			entries = append(entries, entry)
			omitted[run.line] = entries[run.firstEntry:]
			line = line[len(bytes.TrimRight(line, "\n")):]
		case isEntry:
			run.line, run.indent, run.firstEntry = number, indent, len(entries)
		default:
			run.indent = 0
		}
		abridged = append(abridged, line...)
	}
	return abridged, omitted
}

// parseLine parses an unindented line. It accepts only normalized registrations as Format writes
// them, so that all errors and warnings come from the policy parser.
func parseLine(line []byte) (r tcf.Registration, ok bool) {
	s := scanner{rest: line}
	r.ID = s.number(LastVendor)
	s.expect(": {")
	r.Consent = s.purposes("consent: [")
	r.Interest = s.purposes("interest: [")
	r.Flexible = s.purposes("flexible: [")
	r.Since = s.versions("since: {")
	r.FlexibleSince = s.versions("flexible_since: {")
	r.Deleted = s.date("deleted: ")
	s.expect("}")
	return r, !s.failed && isLineEnd(s.rest) && r.Vendor == Normalize(r.Vendor)
}

// isLineEnd reports whether the rest of a line is empty, or a comment that YAML accepts.
func isLineEnd(rest []byte) bool {
	rest = bytes.TrimSuffix(bytes.TrimSuffix(rest, []byte("\n")), []byte("\r"))
	if len(rest) == 0 {
		return true
	}

	isUnprintable := func(r rune) bool { return r == utf8.RuneError || !unicode.IsPrint(r) }
	return bytes.HasPrefix(rest, []byte(" #")) && !bytes.ContainsFunc(rest, isUnprintable)
}

// scanner tokenizes a vendor line. Its results are undefined after a failure.
type scanner struct {
	rest     []byte
	hasField bool // the next field needs a comma
	failed   bool
}

// skip skips a prefix, and reports whether it was there.
func (s *scanner) skip(prefix string) bool {
	if len(s.rest) < len(prefix) || string(s.rest[:len(prefix)]) != prefix {
		return false
	}
	s.rest = s.rest[len(prefix):]
	return true
}

func (s *scanner) expect(prefix string) {
	if !s.skip(prefix) {
		s.failed = true
	}
}

// field skips the start of an optional field, and reports whether it was there.
func (s *scanner) field(start string) bool {
	before := s.rest
	if (s.hasField && !s.skip(", ")) || !s.skip(start) {
		s.rest = before
		return false
	}
	s.hasField = true
	return true
}

// number reads an integer in the range [1, most], without leading zeros.
func (s *scanner) number(most int) (n int) {
	for len(s.rest) > 0 && s.rest[0] >= '0' && s.rest[0] <= '9' {
		n = 10*n + int(s.rest[0]-'0')
		s.rest = s.rest[1:]
		if n == 0 || n > most {
			s.failed = true
			return 0
		}
	}
	s.failed = s.failed || n == 0
	return n
}

// purposes parses an optional list of purpose ids, and rejects duplicates.
func (s *scanner) purposes(start string) (set tcf.Purposes) {
	if !s.field(start) {
		return 0
	}

	for more := true; more; more = s.skip(", ") {
		id := s.number(LastPurpose)
		s.failed = s.failed || set.Has(id)
		set |= 1 << id
	}
	s.expect("]")
	return set
}

// versions parses an optional map from purpose to Global Vendor List version. It rejects duplicate
// purposes.
func (s *scanner) versions(start string) (versions Versions) {
	if !s.field(start) {
		return versions
	}

	for more := true; more; more = s.skip(", ") {
		purpose := s.number(LastPurpose)
		s.expect(": ")
		s.failed = s.failed || versions[purpose] != 0
		versions[purpose] = uint16(s.number(LastVersion))
	}
	s.expect("}")
	return versions
}

// date reads an optional field with a date.
func (s *scanner) date(start string) time.Time {
	if !s.field(start) {
		return time.Time{}
	}

	size := min(len(s.rest), len(time.DateOnly))
	date, ok := ParseDate(string(s.rest[:size]))
	s.rest = s.rest[size:]
	s.failed = s.failed || !ok
	return date
}

// ParseDate parses a vendor's deletion date as midnight UTC. It rejects years before 2000.
func ParseDate(text string) (time.Time, bool) {
	date, err := time.Parse(time.DateOnly, text)
	return date, err == nil && date.Year() >= 2000
}
