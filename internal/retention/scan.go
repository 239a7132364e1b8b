package retention

import (
	"github.com/consentd/consentd/consent"
)

// Scan adds to Rules what a single record can't show. A check may name any other id as an alias,
// and the alias's record can end a consent without a time of its own. Anna refuses under her
// cookie. A year later, a list without dates has her consent under her customer number. The
// cookie's record is needed until that consent has expired.
//
// No such consent is accepted under forget_after, so only those from before the key hold records.
type Scan struct {
	*Rules

	// holdsFor is the longest lifetime of any permission with forget_after. With a shorter one,
	// NewestExpired could be later than a valid consent to another permission.
	holdsFor consent.Time

	untimed       int64
	holdsUntil    consent.Time
	newestExpired consent.Time
	holdsOptOuts  bool
	heldForms     map[uint16]bool
}

// NewScan returns a scan of a tenant with a bound policy. All its records have to be passed to
// Observe before MayDelete is called.
func NewScan(tenant *consent.Tenant, now consent.Time) *Scan {
	s := &Scan{Rules: NewRules(tenant, now), heldForms: map[uint16]bool{}}
	for i := range tenant.Policy.Permissions {
		if p := &tenant.Policy.Permissions[i]; p.ForgetAfter != 0 {
			s.holdsFor = max(s.holdsFor, lifetime(p))
		}
	}
	return s
}

// Observe notes the consents of a record that the record of an alias could end.
func (s *Scan) Observe(record consent.Record) {
	for untimed := range record.UntimedConsents(s.tenant.Policy) {
		// An undeclared permission may return with forget_after.
		if p := untimed.Permission; p != nil && p.ForgetAfter == 0 {
			continue
		}

		end := untimed.At + s.holdsFor
		if end <= s.now {
			s.newestExpired = max(s.newestExpired, untimed.At)
			continue
		}

		s.untimed++
		s.holdsUntil = max(s.holdsUntil, end)
		s.holdsOptOuts = s.holdsOptOuts || untimed.YieldsToOptOuts
		s.heldForms[untimed.Form] = true
	}
}

// MayDelete reports whether no answer depends on a record, not even as an alias.
func (s *Scan) MayDelete(record consent.Record) bool {
	f := s.Expired(record)
	return f != nil && !s.holds(len(f.OptOuts) > 0, f.Forms)
}

// holds reports whether an observed consent depends on a record with some footprint.
func (s *Scan) holds(hasOptOut bool, forms []uint16) bool {
	if hasOptOut && s.holdsOptOuts {
		return true
	}
	for _, form := range forms {
		if s.heldForms[form] {
			return true
		}
	}
	return false
}

// NewestExpired returns the time of the newest observed consent without a time of its own that has
// expired, or zero. A later policy must not revive it, because a deleted record may have ended it.
func (s *Scan) NewestExpired() consent.Time { return s.newestExpired }

// Counter counts in a single pass what a Scan would delete.
type Counter struct {
	scan    *Scan
	longest consent.Time // the longest forget_after

	// candidates has for each expired record whether it has an opt-out, the number of its forms,
	// and these forms. That takes about six bytes a record.
	candidates []uint16
	kept       int64
}

// Counts is the result of a Counter.
type Counts struct {
	Deleted int64 // the records that may be deleted now
	Held    int64 // the records that only the untimed consents keep
	Kept    int64 // the records beyond the longest forget_after that have to stay

	Untimed    int64        // the consents without a time of their own that may hold records
	HoldsUntil consent.Time // when the last of them stops holding records
}

// NewCounter returns a counter for a tenant with a bound policy.
func NewCounter(tenant *consent.Tenant, now consent.Time) *Counter {
	c := &Counter{scan: NewScan(tenant, now)}
	for i := range tenant.Policy.Permissions {
		c.longest = max(c.longest, consent.Time(tenant.Policy.Permissions[i].ForgetAfter))
	}
	return c
}

// Add counts a record.
func (c *Counter) Add(record consent.Record) {
	c.scan.Observe(record)

	switch f := c.scan.Expired(record); {
	case f != nil:
		//nolint:gosec // a record has fewer than 65,536 words
		c.candidates = append(c.candidates, uint16(len(f.OptOuts)), uint16(len(f.Forms)))
		c.candidates = append(c.candidates, f.Forms...)
	case c.scan.now-record.Newest() > c.longest+consent.MaxClockSkew:
		c.kept++
	}
}

// Counts returns the counts of the records so far.
func (c *Counter) Counts() Counts {
	counts := Counts{Kept: c.kept, Untimed: c.scan.untimed, HoldsUntil: c.scan.holdsUntil}
	for rest := c.candidates; len(rest) > 0; {
		hasOptOut, end := rest[0] > 0, 2+int(rest[1])
		if c.scan.holds(hasOptOut, rest[2:end]) {
			counts.Held++
		} else {
			counts.Deleted++
		}
		rest = rest[end:]
	}
	return counts
}
