// Package colname compares column names, and recognizes those of ids, addresses and phone numbers.
package colname

import (
	"regexp"
	"slices"
	"strings"
)

// SubjectNames are the known id column names in several languages, in order of preference. They are
// compared with Fold.
var SubjectNames = []string{
	"emailaddress", "email", "emailadresse", "mailadresse",
	"adresseemail", "adressemail", "adressedemessagerie", "adressecourriel", "courriel", // French
	"correoelectronico", "correo", "direcciondecorreoelectronico", "direccionemail", // Spanish
	"direcciondeemail",
	"indirizzoemail", "indirizzomail", "indirizzodipostaelettronica", "postaelettronica", // Italian
	"emailadres", "mailadres", // Dutch
	"enderecodeemail", "enderecoemail", "correioeletronico", // Portuguese
	"adresemail", "adresmail", // Polish
	"epostadress", "epostadresse", "epost", // Swedish, Norwegian, Danish
	"emailovaadresa", "sahkopostiosoite", "sahkoposti", // Czech, Slovak, Finnish
	"emailcim", "adresadeemail", // Hungarian, Romanian
	"mail", "subject", "subjectid", "customerid", "userid", "kundennummer", "kundennr", "id",
}

// IsSubject reports whether a name is one of SubjectNames.
func IsSubject(column string) bool {
	return slices.ContainsFunc(SubjectNames,
		func(name string) bool { return Fold(column) == Fold(name) })
}

// NamesIDs reports whether text is the name of an id column rather than an id: visitor_id and
// deviceId, but not david. Default names for unnamed columns also match.
func NamesIDs(text string) bool {
	text = strings.TrimSpace(text)
	return IDName.MatchString(Fold(text)) || idHeader.MatchString(text)
}

// IDName matches the names of customer and account id columns, as normalized by Fold.
var IDName = regexp.MustCompile(`^(?:customer|kunden?|user|` +
	`(?:customer|client|kunden?|klant|member|mitglieds?|user|benutzer|nutzer|account|subscriber|` +
	`contact|person|cookie|device|visitor|distinct|anonymous|userpseudo)` +
	`(?:id|uid|uuid|no|nr|num|number|nummer)|id|uid|uuid)$`)

var idHeader = regexp.MustCompile(`^(?:` +
	`(?i:(?:[a-z$][a-z0-9]*[_. ]|_)*(?:ids?|uid|uuid|guid|idfa|gaid|maid|identifier|e?mail)|` +
	`(?:[a-z]+[_. ])+(?:key|hash|number|no|nr|sha256|md5))|` +
	`(?i:` + IDOwners + `)+(?:Id|ID|Uid|UID|Uuid|UUID|Key)|` +
	`x|V1|value|_c0|_col0|column0|f0_|\?column\?)$`)

// IDOwners are the prefixes allowed in camel-case id column names. Allowing arbitrary letters would
// also match random ids.
const IDOwners = `account|ad|advertising|analytics|anon|anonymous|app|auth|browser|buyer|client|` +
	`consumer|contact|cookie|crm|customer|device|distinct|external|global|guest|hashed|household|` +
	`identity|install|installation|instance|internal|lead|login|member|mobile|partner|person|` +
	`player|primary|profile|pseudo|recipient|session|shop|shopper|subject|subscriber|tracking|` +
	`unique|user|vendor|viewer|visitor|web`

// IndexName matches the names that pandas and R give to the row index column, including after a
// round trip through CSV.
var IndexName = regexp.MustCompile(`^(?:|Unnamed: 0|index|X|\.\.\.1|_c0)$`)
