package idcell

import (
	"errors"
	"net/netip"
	"regexp"
	"strings"
	"unicode"

	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/table/rowerr"
)

// This file rejects ids that an export tool has mangled. A mangled id looks like an unknown person:
// a legitimate interest would allow it, and an opt-out recorded under it would have no effect.
//
// Ids with surrounding whitespace, and integers written as 16.0, are passed on unchanged. The
// server looks up both that form and the cleaned-up one: see subjectid.Restore.

// ErrDamagedID is wrapped by all errors for mangled ids.
var ErrDamagedID = errors.New("malformed id")

// DamagedID returns the error for a mangled id.
func DamagedID(cell, problem string) error {
	return rowerr.New(rowerr.UnusableSubject, "%w",
		damagedError("the id "+rowerr.Quote(cell)+" "+problem))
}

// damagedError is a message that matches ErrDamagedID.
type damagedError string

func (e damagedError) Error() string { return string(e) }
func (damagedError) Unwrap() error   { return ErrDamagedID }

// Descriptions of mangled ids. Each follows the quoted id in an error message.
const (
	problemMissing = "is a marker for a missing value: fill in the person's id"
	problemGarbled = "has a symbol that may be a misread letter: check the file's encoding"
	problemHeader  = "is the column name: remove the repeated header"
	problemGrouped = "contains thousands separators or a decimal comma: export the ids " +
		"as text or as integers"
	problemJoined    = "contains several delimited values: export the list as CSV with a header row"
	problemQuoted    = "is enclosed in quotes or brackets: remove them"
	problemBorder    = "contains table border characters: export the list as CSV"
	problemTruncated = "is truncated: export the list as CSV"
	problemMongo     = "is wrapped in a MongoDB type such as ObjectId(...): remove the wrapper, " +
		"or pass the output of mongoexport --type=json to import-table"
)

// IDProblem describes how an export tool has mangled a trimmed id, or returns "" for an intact id.
// The text continues "the id", and has a remedy after a colon. If mayBePhone is set, the id may
// be a phone number in groups of digits.
func IDProblem(id string, mayBePhone bool) string {
	if IsPlainAddress(id) {
		return ""
	}

	s := Reader{IsPhone: mayBePhone && HasPhoneDigits(id) && !strings.Contains(id, ".")}
	return s.problemOf(id)
}

// checkID validates an id cell that contains no email address.
func (s *Reader) checkID(cell string) error {
	if problem := s.problemOf(strings.TrimSpace(cell)); problem != "" {
		return DamagedID(cell, problem)
	}
	return nil
}

// problemOf describes the problem with a trimmed id, or returns "" if it is valid.
func (s *Reader) problemOf(id string) string {
	if problem := ProblemOfValue(id); problem != "" {
		return problem
	}
	if id == s.Name {
		return problemHeader
	}
	if IsPlainID(id) {
		return ""
	}

	// Skip the digit grouping checks for phone numbers, which are normally written in groups.
	mayBePhone := s.IsPhone || s.ForPhones
	switch {
	case (!mayBePhone || strings.Contains(id, ",")) && ungroup(id) != "":
		return problemGrouped
	case subjectid.IsMongoValue(id):
		return problemMongo
	case strings.ContainsFunc(id, isBoxDrawing):
		return problemBorder
	case quotedID.MatchString(id):
		return problemQuoted
	case strings.Trim(id, punctuation) == "":
		return problemMissing
	case strings.HasSuffix(id, "..."), strings.HasSuffix(id, "…"):
		return problemTruncated
	case strings.ContainsFunc(id, unicode.IsControl), s.joinsByBar(id),
		!mayBePhone && joinsNumbers(id):
		return problemJoined
	}
	return ""
}

// joinsByBar reports whether a pipe in id is an undetected column delimiter.
func (s *Reader) joinsByBar(id string) bool {
	switch {
	case !s.IsAlone || s.ColumnGiven || !strings.Contains(id, Bar):
		return false
	case scoreBehindBar.MatchString(id):
		return true
	}

	// If the file has a header, it would contain the delimiter too, so suspect only headerless
	// files.
	return s.Name == "" && !PrefixedID.MatchString(id)
}

// IsJoinedByColons reports whether a line is certainly several fields, such as 16::1193::5.
func IsJoinedByColons(line string) bool {
	first, _, isJoined := strings.Cut(line, "::")
	return isJoined && IsNumber(first) && strings.Count(line, "::") > 1
}

var base64ID = regexp.MustCompile(`^[A-Za-z0-9+/]{16,}={0,2}$`)

// Fields returns the parts that may be the id if a line has several fields, or nil if it has one.
// Any field of "a::b" and "a b" may be the id. Other separators also occur in ids such as user:7,
// so only the text before them counts.
func Fields(line string) []string {
	if IsPlainID(line) || HoldsContact(line) || base64ID.MatchString(line) {
		return nil
	}
	if fields := strings.Fields(strings.ReplaceAll(line, "::", " ")); len(fields) > 1 {
		return fields
	}
	at := strings.IndexFunc(line, SeparatesFields)
	if at <= 0 || strings.Trim(line[at:], "=") == "" {
		return nil
	}
	return []string{line[:at]}
}

// SeparatesFields reports whether c is a possible delimiter, rather than part of an id or address.
func SeparatesFields(c rune) bool { return !isHostLetter(c) && !strings.ContainsRune("-_.@+", c) }

var scoreBehindBar = regexp.MustCompile(`\|-?[0-9]+\.[0-9]+(?:\||$)`)

// ProblemOfValue is the part of problemOf that applies to all file formats.
func ProblemOfValue(id string) string {
	switch {
	case IsMissingID(id):
		return problemMissing
	case subjectid.IsRounded(id):
		return subjectid.Rounded
	}

	// Of the remaining problems, report only placeholder ids. An address with surrounding text is
	// fine, because the server still applies its opt-out.
	if subjectid.Placeholder(id) == "" {
		return ""
	}
	_, problem := subjectid.Checkable(id, false)
	return problem
}

const punctuation = " !\"#$%&'()*+,-./:;<=>?@[\\]^_`{|}~"

// isBoxDrawing reports whether r is a box-drawing character, as in DuckDB and Polars output.
func isBoxDrawing(r rune) bool { return r >= '\u2500' && r <= '\u257f' }

// IsPlainID reports whether id consists of letters, digits, hyphens and underscores, and starts
// with a letter or digit. Almost all ids do, and can skip the slower checks.
func IsPlainID(id string) bool {
	for i := range len(id) {
		if !isIDByte[id[i]] {
			return false
		}
	}
	return id == "" || IsAlphanumeric(id[0])
}

// isIDByte marks the bytes of a plain id.
var isIDByte = alphanumericsAnd("-_")

// IsMissingID reports whether a trimmed cell is a missing-value marker from R, pandas, a database
// or a spreadsheet. It is case-sensitive, because Nat and Na are names.
func IsMissingID(cell string) bool {
	switch cell {
	case "NA", "<NA>", "NaT", "NaN", "nan", "None", "NA_character_", "NA_integer_", "NA_real_",
		"NULL", "null", "(null)", "(NULL)", "[null]", "[NULL]", "<null>", `\N`, `\\N`,
		"#N/A", "#NV", "N/A", "n/a", "-", ".":
		return true
	}
	return false
}

// quotedID matches an id in quotes or brackets, or a fragment of a serialized array. It doesn't
// match user names such as chris' and [clan]bo.
var quotedID = regexp.MustCompile(`^(?:` + strings.Join([]string{
	`=?".*"|'.*'|\[+[^\]]*\]+`,              // quoted or bracketed, including ="1002"
	`(?:\[+|\{)\s*["'].*|\[+[0-9A-Fa-f.-]+`, // the start of an array or object
	`.*["']\]+|[0-9A-Fa-f.-]+\]+`,           // the end of an array
	`.*(?:[,;]|,\))`,                        // an item of an array or tuple
	`b'.*'|(?:np\.\w+|UUID|Decimal)\(.*\)`,  // a Python repr
	`'[0-9]+|#[A-Z/0]+[!?]`,                 // a spreadsheet's text prefix or formula error
}, "|") + `)$`)

// ungroup returns the digits of an integer formatted with thousands separators or a decimal comma.
// It returns "" for any other text.
func ungroup(text string) string {
	if text == "" || !IsDigit(text[0]) {
		return ""
	}
	parts := groupedNumber.FindStringSubmatch(text)
	if parts == nil {
		return ""
	}
	if _, err := netip.ParseAddr(text); err == nil { // such as 192.168.100.200
		return ""
	}
	return NotDigits.ReplaceAllString(parts[1]+parts[2], "")
}

var (
	// groupedNumber matches 1.002, 1,002.00, India's 1,00,200, and 1002,0.
	groupedNumber = regexp.MustCompile(`^(?:([1-9][0-9]{0,2}(?:,[0-9]{2})*` +
		`(?:[,.'’ \x{a0}\x{202f}][0-9]{3})+)(?:[.,]0{1,2})?|([0-9]+),0+)$`)

	// NotDigits matches a run of other characters than ASCII digits.
	NotDigits = regexp.MustCompile(`[^0-9]+`)
)

// joinsNumbers reports whether text looks like an unsplit row: it starts with a number and a
// separator, or has a decimal score after a separator. Phone numbers are excluded.
func joinsNumbers(text string) bool {
	return strings.ContainsAny(text, " ;,") && joinedNumbers.MatchString(text) &&
		!isSpacedPhone(text)
}

var joinedNumbers = regexp.MustCompile(
	`^(?:0|[1-9][0-9]*)(?:\.0+)?[ ;,]|^[^+0(].*[ ;,]-?[0-9]+\.[0-9]+(?:[ ;,]|$)`)

// isSpacedPhone reports whether text looks like a phone number without a leading + or 0, such as 1
// 555 123 4567.
func isSpacedPhone(text string) bool {
	const fewestDigits, mostDigits = 7, 15
	digits := len(NotDigits.ReplaceAllString(text, ""))
	return digits >= fewestDigits && digits <= mostDigits && spacedPhone.MatchString(text) &&
		!numberedValue.MatchString(text)
}

var (
	spacedPhone = regexp.MustCompile(`^[0-9]{1,3}(?:[ -](?:[0-9]+|\([0-9]+\)))+$`)
	// numberedValue matches a number followed by a date, or a row number followed by an id.
	numberedValue = regexp.MustCompile(` [0-9]{4}-[0-9]{2}-[0-9]{2}|^[0-9] [0-9]+$`)
)

// HasControlSeparator reports whether a cell contains values separated by a non-whitespace control
// character, such as Hive's \x01. Stripping that character would merge the values.
func HasControlSeparator(cell string) bool {
	return strings.ContainsFunc(strings.TrimFunc(cell, unicode.IsControl), IsControlSeparator)
}

// IsControlSeparator reports whether r is a control character other than whitespace.
func IsControlSeparator(r rune) bool { return r < ' ' && !unicode.IsSpace(r) }

// isHash reports whether text looks like a hash: MD5, SHA-1, SHA-256 or SHA-512 in hex, or SHA-256
// in base64.
func isHash(text string) bool {
	// Strip the hex prefixes that SQL Server and PostgreSQL add.
	text = strings.TrimPrefix(strings.TrimPrefix(text, "0x"), `\x`)
	switch len(text) {
	case 32, 40, 64, 128:
		return strings.Trim(text, "0123456789abcdefABCDEF") == ""
	case 44:
		return strings.IndexByte(text, '=') == len(text)-1
	}
	return false
}

var errHashedAddress = rowerr.New(rowerr.UnusableSubject, "found a hash instead of an email "+
	"address: export the addresses, or specify the id column if the records use the same hashes")

// Bar is the column delimiter in Redshift and psql output. It also occurs within ids such as
// okta|4711.
const Bar = "|"

var (
	// PrefixedID matches an id of the form issuer|id.
	PrefixedID = regexp.MustCompile(`^[A-Za-z][\w.-]*(?:\|[^\s|]+)+$`)
	// KnownIssuer matches the prefixes of Auth0's connections, and of other identity providers.
	KnownIssuer = regexp.MustCompile(`^(?:auth0|okta|oidc|samlp?|waad|ad|adfs|email|sms|apple|` +
		`facebook|github|google|linkedin|twitter|windowslive|[a-z-]*oauth[12]?|google-apps)$`)
)
