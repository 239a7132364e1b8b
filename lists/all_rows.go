package lists

import (
	"path"
	"slices"
	"strings"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// allRows returns the event kind that Options.ListRows or Options.AllRows assigns to every row of
// the file, or 0.
func (f *file) allRows() consentv1.EventKind {
	for name, kind := range f.options.ListRows {
		if f.isCalled(name) {
			return kind
		}
	}
	return f.options.AllRows
}

// isOneTable reports whether the input is a single table, possibly split into parts. Parts are text
// files with identical columns, and with names that imply no subscription status.
func (r *Reader) isOneTable() bool {
	first := r.files[0]
	shared := r.sharedFolder()
	isApart := func(f *file) bool {
		// Ignore the directories that all files share.
		own := *f
		own.Folder = strings.TrimPrefix(f.Folder, shared)

		_, meaning := own.denialTitle()
		hasOwnMeaning := meaning != statusMissing || namesSubscribers(own.Folder+f.Name)
		isSameTable := slices.Equal(f.partitions, first.partitions) &&
			slices.Equal(f.Header, first.Header)
		return f.Sheet != nil || hasOwnMeaning || !isSameTable
	}
	return len(r.files) == 1 || !slices.ContainsFunc(r.files, isApart)
}

// sharedFolder returns the longest common directory prefix of all files.
func (r *Reader) sharedFolder() string {
	shared := r.files[0].Folder
	for _, f := range r.files {
		for !strings.HasPrefix(f.Folder, shared) {
			shared, _ = path.Split(strings.TrimSuffix(shared, "/"))
		}
	}
	return shared
}

// showsConsents reports whether the list has a column that indicates who consented.
func (c *consentColumns) showsConsents() bool {
	return c.showsSubscribers || slices.ContainsFunc(c.columns, func(used consentColumn) bool {
		return used.role == roleConsent || used.role == roleDoubleOptIn
	})
}

// ignoresAllRows reports whether the caller specified an event kind for all rows, but the file's
// own consent data takes precedence.
func (f *file) ignoresAllRows() bool {
	stated := f.allRows()
	l, isAuto := f.layout.(*autoLayout)

	switch {
	case stated == 0, f.IsEmptyArray():
		return false
	case f.format == NDJSON:
		return true
	case !isAuto:
		return false
	}
	return l.allRows == 0 ||
		stated == consentv1.EventKind_EVENT_KIND_GRANTED && l.consent.hasConsentFlag
}

// silentStatuses returns the values in status columns that produce no event.
func (s *inferredSchema) silentStatuses(c *consentColumns) []string {
	var silent []string
	for _, used := range c.columns {
		if used.role != roleStatus {
			continue
		}
		for word := range s.profile.columns[used.column].words {
			var said consentState
			c.readCell(&said, &used, word)
			if said.status == statusMissing || said.status == statusNone {
				silent = append(silent, word)
			}
		}
	}
	slices.Sort(silent)
	return slices.Compact(silent)
}
