package lists

import (
	"cmp"
	"encoding/base64"
	"encoding/hex"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/consentd/consentd/internal/table/rowerr"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"golang.org/x/text/unicode/norm"
)

// fieldGroup is the kind of information in a field.
type fieldGroup uint8

const (
	subjectField  fieldGroup = iota
	eventField               // an event's timestamp, such as granted_at
	evidenceField            // evidence of a consent or request
	factField                // a fact about the person, stored as an attribute
)

// field is a named field that a CSV column can be mapped to.
type field struct {
	name  string
	group fieldGroup
	kind  consentv1.EventKind // set only for an eventField
}

// fields lists the mapping targets, which docs/lists.md describes.
var fields = []field{
	{"subject", subjectField, 0},

	{"granted_at", eventField, consentv1.EventKind_EVENT_KIND_GRANTED},
	{"requested_at", eventField, consentv1.EventKind_EVENT_KIND_REQUESTED},
	{"confirmed_at", eventField, consentv1.EventKind_EVENT_KIND_CONFIRMED},
	{"refused_at", eventField, consentv1.EventKind_EVENT_KIND_REFUSED},
	{"withdrawn_at", eventField, consentv1.EventKind_EVENT_KIND_WITHDRAWN},
	{"objected_at", eventField, consentv1.EventKind_EVENT_KIND_OBJECTED},
	{"used_at", eventField, consentv1.EventKind_EVENT_KIND_USED},
	{"undeliverable_at", eventField, consentv1.EventKind_EVENT_KIND_UNDELIVERABLE},
	{"suppressed_at", eventField, consentv1.EventKind_EVENT_KIND_SUPPRESSED},

	{"notice_version", evidenceField, 0}, {"notice_hash", evidenceField, 0},
	{"method", evidenceField, 0}, {"source", evidenceField, 0}, {"proof", evidenceField, 0},
	{"explicit", evidenceField, 0}, {"valid_from", evidenceField, 0},
	{"expires_at", evidenceField, 0},

	{"facts_at", factField, 0}, {"customer", factField, 0}, {"relationship", factField, 0},
	{"address_from_sale", factField, 0}, {"opt_out_notice", factField, 0},
	{"contract_active", factField, 0}, {"business", factField, 0},
	{"guardian_authorised", factField, 0}, {"birth_date", factField, 0}, {"country", factField, 0},
}

// Fields returns the names of the fields that CSV columns can be mapped to.
func Fields() []string {
	names := make([]string, len(fields))
	for i, f := range fields {
		names[i] = f.name
	}
	return names
}

// boolWords maps the words for yes and no in the built-in word list to true and false.
var boolWords = sync.OnceValue(func() map[string]bool {
	values := map[string]bool{}
	for line := range strings.Lines(vocabulary) {
		columns := strings.Fields(line)
		if len(columns) > 2 && (columns[0] == "yes" || columns[0] == "no") {
			for _, word := range columns[2:] {
				values[word] = columns[0] == "yes"
			}
		}
	}
	return values
})

// lookupBool parses cell as a boolean, and reports whether it succeeded. It accepts floating-point
// forms of 0 and 1, such as 1.0 and a spreadsheet's 0E+00.
func lookupBool(cell string) (value, ok bool) {
	cell = strings.TrimRight(strings.ToLower(strings.TrimSpace(cell)), ".!")
	if strings.Contains(cell, "\xef") {
		cell = norm.NFKC.String(cell) // normalize full-width letters
	}

	beginsWithBit := len(cell) > 1 && strings.ContainsRune("01", rune(cell[0]))
	if beginsWithBit && cell[1] != '0' && strings.Trim(cell[1:], ".,0e+") == "" {
		cell = cell[:1]
	}
	value, ok = boolWords()[cell]
	return value, ok
}

// setField parses a non-empty cell into the evidence, terms or attributes of an event.
func setField(e *consentv1.Event, name, cell string, times *timeColumn) (err error) {
	a := e.Attributes
	switch name {
	case "notice_version":
		version, err := strconv.ParseUint(cell, 10, 32)
		if err != nil {
			return rowerr.New(reasonUnusableValue, "invalid number %s", rowerr.Quote(cell))
		}
		e.Evidence.NoticeVersion = uint32(version)
		return nil
	case "notice_hash":
		return setNoticeHash(e.Evidence, cell)
	case "method":
		method, err := parseEnum(cell, "METHOD_", consentv1.Method_value)
		e.Evidence.Method = cmp.Or(consentv1.Method(method), e.Evidence.Method)
		return err
	case "source":
		return setText(&e.Evidence.Source, cell, maxSourceBytes)
	case "proof":
		err := setText(&e.Evidence.Reference, cell, maxReferenceBytes)
		if err == nil {
			e.Evidence.SharedReference = nil
		}
		return err
	case "valid_from", "expires_at":
		at, err := times.read(cell)
		if err != nil {
			return err
		}

		// A date covers a whole day, so pick the instant that gives the shortest validity.
		if name == "valid_from" {
			e.Terms.ValidFrom = at.last()
		} else {
			e.Terms.ExpiresAt = at.first()
		}
		return nil
	case "relationship":
		relationship, err := parseEnum(cell, "RELATIONSHIP_", consentv1.Relationship_value)
		a.Relationship = consentv1.Relationship(relationship)
		return err
	case "birth_date":
		a.BirthDate, err = parseAttribute(cell, parseDay)
		return err
	case "country":
		a.Country, err = parseAttribute(cell, parseCountry)
		return err
	}
	return setFlag(e, name, cell)
}

// setNoticeHash parses a hex- or base64-encoded SHA-256 hash into evidence.
func setNoticeHash(evidence *consentv1.Evidence, cell string) error {
	for _, decode := range []func(string) ([]byte, error){
		hex.DecodeString, base64.StdEncoding.DecodeString,
	} {
		if hash, err := decode(cell); err == nil && len(hash) == 32 {
			evidence.NoticeHash = hash
			return nil
		}
	}
	return rowerr.New(reasonUnusableValue,
		"invalid SHA-256 hash: expected 64 hexadecimal digits")
}

// setFlag parses a cell into a boolean field.
func setFlag(e *consentv1.Event, name, cell string) error {
	yes, known := lookupBool(cell)
	if !known {
		return rowerr.New(reasonUnusableValue, "invalid value %s: use yes or no", rowerr.Quote(cell))
	}

	a := e.Attributes
	switch name {
	case "explicit":
		e.Terms.Explicit = yes
	case "customer":
		a.Relationship = consentv1.Relationship_RELATIONSHIP_NONE
		if yes {
			a.Relationship = consentv1.Relationship_RELATIONSHIP_CUSTOMER
		}
	case "address_from_sale":
		a.AddressFromSale = &yes
	case "opt_out_notice":
		a.OptOutNoticeGiven = &yes
	case "contract_active":
		a.ContractActive = &yes
	case "business":
		a.Business = &yes
	case "guardian_authorised":
		a.GuardianAuthorised = &yes
	}
	return nil
}

// setText sets *text to cell, or returns errTooLong.
func setText(text *string, cell string, longest int) error {
	if len(cell) > longest {
		return errTooLong
	}
	*text = cell
	return nil
}

// parseEnum reads the name of an enum value, in any letter case, with or without the enum's prefix:
// "web form" and METHOD_WEB_FORM are equal.
func parseEnum(value, prefix string, numbers map[string]int32) (int32, error) {
	name := strings.NewReplacer(" ", "_", "-", "_").Replace(strings.ToUpper(value))
	number, known := numbers[prefix+strings.TrimPrefix(name, prefix)]
	if !known || number == 0 {
		var names []string
		for _, n := range slices.Sorted(maps.Keys(numbers)) {
			if numbers[n] != 0 {
				names = append(names, strings.ToLower(strings.TrimPrefix(n, prefix)))
			}
		}
		return 0, rowerr.New(reasonUnusableValue, "unknown value %s: use one of %s",
			rowerr.Quote(value), strings.Join(names, ", "))
	}
	return number, nil
}

// parseCountry parses a two-letter ISO 3166-1 code.
func parseCountry(value string) (string, error) {
	code := strings.ToUpper(value)
	if len(code) != 2 || strings.Trim(code, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") != "" {
		return "", rowerr.New(reasonUnusableValue,
			"invalid country code %s: use two letters, such as DE", rowerr.Quote(value))
	}
	return code, nil
}

// parseAttribute reads a value, or "none" to delete the attribute.
func parseAttribute(value string, parse func(string) (string, error)) (*string, error) {
	if strings.EqualFold(value, "none") {
		return new("none"), nil
	}
	parsed, err := parse(value)
	if err != nil {
		return nil, err
	}
	return &parsed, nil
}
