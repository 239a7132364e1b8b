package tcf

import (
	"errors"
	"strings"
)

// Section is the id of a section in a GPP string.
type Section int

// The sections that this package reads.
const (
	SectionEU        Section = 2 // a TC string
	SectionCanada    Section = 5
	SectionUSPrivacy Section = 6
	SectionUS        Section = 7  // the national section; state sections are 8 to 27
	sectionMaryland  Section = 24 // the first section whose core has no version field
	lastStateSection Section = 27
)

// Errors for malformed GPP strings.
var (
	errGPPVersion = errors.New("tcf: unsupported GPP version: expected version 1 (prefix DB)")
	// errHeader is returned if the number of sections doesn't match the header.
	errHeader = errors.New("tcf: the GPP header doesn't match the number of sections")
)

// GPP is a parsed Global Privacy Platform string. It references the input without copying it.
type GPP struct {
	header   segment
	sections string // the input after the header
}

const (
	gppPrefix        = "DB" // encodes header type 3 and version 1
	gppRangesAt      = len(gppPrefix) * charBits
	sectionSeparator = "~"
)

// ParseGPP parses the header of a GPP string, and checks that the number of sections matches. The
// sections are parsed on demand by the methods of GPP.
func ParseGPP(text string) (g GPP, err error) {
	switch {
	case text == "":
		return g, errEmpty
	case len(text) > maxBytes:
		return g, errTooLong
	case !strings.HasPrefix(text, gppPrefix):
		return g, errGPPVersion
	}

	header, sections, more := strings.Cut(text, sectionSeparator)
	if g.header, err = newSegment(header); err != nil {
		return GPP{}, err
	}
	g.sections = sections

	present := 0
	if more {
		present = 1 + strings.Count(sections, sectionSeparator)
	}

	listed := 0
	ranges := g.ranges()
	for ranges.next() {
		listed += ranges.last - ranges.first + 1
		if listed > present {
			return GPP{}, errHeader
		}
	}

	if ranges.in.short {
		return GPP{}, ErrTruncated
	}
	if listed != present {
		return GPP{}, errHeader
	}
	return g, nil
}

// Sections calls yield for each section with its id and its text, until yield returns false.
func (g *GPP) Sections(yield func(id Section, text string) bool) {
	rest := g.sections
	for ranges := g.ranges(); ranges.next(); {
		for id := ranges.first; id <= ranges.last; id++ {
			var text string
			text, rest, _ = strings.Cut(rest, sectionSeparator)
			if !yield(Section(id), text) {
				return
			}
		}
	}
}

// Section returns the encoded section with the given id, and whether it is present.
func (g *GPP) Section(id Section) (text string, found bool) {
	for other, text := range g.Sections {
		if other == id {
			return text, true
		}
	}
	return "", false
}

// ranges returns an iterator over the section ids in the header.
func (g *GPP) ranges() idRanges {
	in := cursor{segment: g.header, at: gppRangesAt}
	return in.takeIDRanges()
}

// idRanges reads Fibonacci-coded id ranges. Each id is stored as a delta from the previous one. A
// range consists of a single id, or of a first and a last id.
type idRanges struct {
	in          cursor
	left        int // remaining ranges
	first, last int // bounds of the current range
}

// takeIDRanges consumes the number of ranges, and returns an iterator over them.
func (c *cursor) takeIDRanges() idRanges {
	count := c.take(countBits)
	return idRanges{in: *c, left: count}
}

// next advances to the next range, and reports whether there is one. Ids are delta-encoded.
func (r *idRanges) next() bool {
	if r.left == 0 || r.in.short {
		return false
	}

	r.left--
	isGroup := r.in.take(1) == 1
	r.first = r.last + r.in.takeFibonacci()
	r.last = r.first
	if isGroup {
		r.last += r.in.takeFibonacci()
	}
	return !r.in.short
}

// maxFibonacciBits limits the length of a Fibonacci-coded number, well beyond any real id.
const maxFibonacciBits = 24

// takeFibonacci reads a Fibonacci-coded number. Successive bits have the weights 1, 2, 3, 5, 8 and
// so on, and a second consecutive 1 terminates the number. For example, 1011 encodes 4.
func (c *cursor) takeFibonacci() (number int) {
	value, next := 1, 2
	previousBit := 0
	for range maxFibonacciBits {
		bit := c.take(1)
		if c.short {
			return 0
		}
		if bit == 1 && previousBit == 1 {
			return number
		}

		number += bit * value
		value, next = next, value+next
		previousBit = bit
	}

	// Treat a number longer than maxFibonacciBits as truncated input.
	c.short = true
	return 0
}
