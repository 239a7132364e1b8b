package console

import (
	"cmp"
	"errors"
	"strings"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// addedColumns are the headers of the decision columns, by language. The last column contains the
// reason code.
var addedColumns = [2][4]string{
	{"allowed", "why", "what you can do", "reason"},
	{"erlaubt", "warum", "was möglich ist", "reason"},
}

// fileNames are the suffixes of the downloads' file names.
var fileNames = map[string]phrase{"allowed": {"allowed", "erlaubt"}, "all": {"all", "alle"}}

// remedies contains the localized advice on how to resolve a denial.
var remedies = map[consentv1.Remedy]phrase{
	consentv1.Remedy_REMEDY_ATTACH_PROOF: {
		"Record the proof, if there is one.", "Nachweis erfassen, falls es ihn gibt.",
	},
	consentv1.Remedy_REMEDY_RECORD_SALE: {
		"Record the sale and the notice how to object, if true.",
		"Kauf und Hinweis auf Widerspruch erfassen, falls es stimmt.",
	},
	consentv1.Remedy_REMEDY_USE_ANOTHER_CHANNEL: {
		"Ask when they next visit. Never over this channel.",
		"Fragen, wenn sie das nächste Mal da sind. Nie über diesen Kanal.",
	},
	consentv1.Remedy_REMEDY_RECORD_CONFIRMATION: {
		"Record the confirmation, if it came in time. Don't ask for it again.",
		"Bestätigung erfassen, falls sie rechtzeitig kam. Nicht noch einmal darum bitten.",
	},
	consentv1.Remedy_REMEDY_MEND_POLICY: {
		"The policy lacks something: tell data protection.",
		"In den Regeln fehlt etwas: dem Datenschutz sagen.",
	},
	consentv1.Remedy_REMEDY_RECORD_FACTS: {
		"Record the missing fact, if true.", "Fehlende Angabe erfassen, falls sie stimmt.",
	},
	consentv1.Remedy_REMEDY_WAIT: {
		"Wait until the day that the person's page names.",
		"Bis zu dem Tag warten, den die Seite der Person nennt.",
	},
	consentv1.Remedy_REMEDY_LIFT: {
		"Don't contact them for this. The person's page names the cause.",
		"Dafür nicht kontaktieren. Die Seite der Person nennt den Grund.",
	},
}

// ambiguousReasons explains the reasons whose usual sentence names only one of several causes. The
// cause is in the person's history, which the check of a list doesn't read.
var ambiguousReasons = map[consentv1.Reason]phrase{
	consentv1.Reason_REASON_SUPPRESSED: {
		"Is on the suppression list, or was erased under this or another id.",
		"Steht auf der Sperrliste oder wurde unter dieser oder einer anderen Kennung gelöscht.",
	},
	consentv1.Reason_REASON_UNDELIVERABLE: {
		"The address or number is undeliverable, or it was given up.",
		"Die Adresse oder Nummer ist unzustellbar oder wurde aufgegeben.",
	},
}

func remedyOf(isAllowed bool, remedy consentv1.Remedy) phrase {
	if isAllowed {
		return phrase{"Contact them.", "Kontaktieren."}
	}
	return cmp.Or(remedies[remedy],
		phrase{"Nothing. Don't contact them for this.", "Nichts. Dafür nicht kontaktieren."})
}

// rowProblems contains the localized message for each lists.RowError.Reason.
var rowProblems = map[string]phrase{
	"NO_SUBJECT": {"No usable address is in the row", "In der Zeile steht keine brauchbare Adresse"},
	"UNUSABLE_SUBJECT": {
		"The address or number in the row isn't complete",
		"Die Adresse oder Nummer in der Zeile ist nicht vollständig",
	},
	"SEVERAL_SUBJECTS": {"Several addresses are in the row", "In der Zeile stehen mehrere Adressen"},
	"NO_TIME": {
		"Nothing says when the person agreed", "Nichts sagt, wann die Person zugestimmt hat",
	},
	"UNREADABLE_TIME": {"A date isn't clear, or can't be", "Ein Datum ist unklar oder unmöglich"},
	"FUTURE_TIME":     {"A consent is dated in the future", "Eine Einwilligung liegt in der Zukunft"},
	"UNUSABLE_VALUE":  {"A value in the row isn't known", "Ein Wert in der Zeile ist nicht bekannt"},
	"UNKNOWN_STATUS": {
		"Something in the row may be an answer about contact",
		"Etwas in der Zeile könnte eine Antwort zum Kontakt sein",
	},
	"LOST_DENIAL": {
		"An opt-out, and nobody can tell whose", "Eine Abmeldung, und niemand weiß, von wem",
	},
	leftOutRow: {"Left out, as you have answered", "Ausgelassen, wie Sie geantwortet haben"},
	"NOTHING_TO_RECORD": {
		"Nothing says whether the person agreed", "Nichts sagt, ob die Person zugestimmt hat",
	},
	withoutResult: {
		"A formula in the row has no result: open the workbook in Excel, and save it again",
		"Eine Formel in der Zeile hat kein Ergebnis: die Mappe in Excel öffnen und neu speichern",
	},
	otherRow: {
		"Another row of the same person can't be read, and may be an opt-out",
		"Eine andere Zeile derselben Person ist nicht lesbar und könnte eine Abmeldung sein",
	},
}

// leftOutRow is the reason code for rows that the user has excluded.
const leftOutRow = "LEFT_OUT"

// Causes that lists.RowError.Reason doesn't distinguish.
const (
	otherRow      = "OTHER_ROW"
	withoutResult = "FORMULA_WITHOUT_RESULT"
)

func rowProblem(reason string) phrase {
	return cmp.Or(rowProblems[reason], phrase{"The row is damaged", "Die Zeile ist beschädigt"})
}

// missingIn returns the option whose absence caused the row error err, or "".
func missingIn(err error) lists.Option {
	if why, found := errors.AsType[*lists.RowError](err); found {
		return why.Missing()
	}
	return ""
}

// reasonOfRow returns the rowProblems key for a rejected row's error.
func reasonOfRow(err error) string {
	why, found := errors.AsType[*lists.RowError](err)
	if !found {
		return "UNREADABLE_ROW"
	}
	if errors.Is(err, textfile.ErrUncalculated) {
		return withoutResult
	}
	// An error inherited from another row of the same person is prefixed with that row's location.
	if !strings.HasPrefix(err.Error(), why.Error()) {
		return otherRow
	}
	return why.Reason()
}

// listTitle returns the display name of a file or sheet.
func listTitle(name string, language int) string {
	file, sheet, rest, found := textfile.CutSheetLabel(name)
	if !found {
		return name
	}
	return file + phrase{", sheet “" + sheet + "”", ", Blatt „" + sheet + "“"}[language] + rest
}

// fileProblem returns the localized message for an unreadable list. It is empty if there is none.
func fileProblem(err error) phrase {
	switch {
	case mixesPurposes(err):
		return phrase{
			"The table has rows for other purposes. Keep only the rows for this one.",
			"Die Tabelle hat Zeilen für andere Zwecke. Bitte nur die Zeilen für diesen behalten.",
		}
	case errors.As(err, new(*wrongColumnError)):
		return phrase{
			"No column has addresses or numbers by which people are known. Add one with them.",
			"Keine Spalte hat Adressen oder Nummern, unter denen jemand bekannt ist. Bitte " +
				"eine damit ergänzen.",
		}
	default:
		return fileProblems[textfile.ProblemOf(err)]
	}
}

// mixesPurposes reports whether err rejects a table because it has rows for other purposes.
func mixesPurposes(err error) bool {
	table, found := errors.AsType[*lists.UnclearTableError](err)
	return found && table.MixesPurposes
}

var fileProblems = map[textfile.Problem]phrase{
	textfile.Empty: {"The file is empty.", "Die Datei ist leer."},
	textfile.LegacyWorkbook: {
		"This is an old Excel file (.xls), or one with a password. Open it in Excel, and save it as " +
			"an Excel workbook (.xlsx) without a password.",
		"Das ist eine alte Excel-Datei (.xls) oder eine mit Passwort. Bitte in Excel öffnen und als " +
			"Excel-Arbeitsmappe (.xlsx) ohne Passwort speichern.",
	},
	textfile.OtherSpreadsheet: {
		"This kind of spreadsheet can't be read. Save it as an Excel workbook (.xlsx) or CSV.",
		"Diese Art von Tabelle ist nicht lesbar. Bitte als Excel-Arbeitsmappe (.xlsx) oder CSV " +
			"speichern.",
	},
	textfile.PDF: {
		"This is a PDF, which has no columns. Export the list as CSV or Excel workbook.",
		"Das ist ein PDF, und das hat keine Spalten. Bitte die Liste als CSV oder Excel-Mappe " +
			"exportieren.",
	},
	textfile.Image: {
		"This is a picture. Choose the file with the list.",
		"Das ist ein Bild. Bitte die Datei mit der Liste wählen.",
	},
	textfile.RTF: {
		"This is a text document. Save the list as CSV or Excel workbook.",
		"Das ist ein Textdokument. Bitte die Liste als CSV oder Excel-Mappe speichern.",
	},
	textfile.VCard: {
		"This is an address book (vCard). Export it as CSV.",
		"Das ist ein Adressbuch (vCard). Bitte als CSV exportieren.",
	},
	textfile.Compressed: {
		"This file is packed. Unpack it first, and choose the list in it.",
		"Diese Datei ist gepackt. Bitte erst entpacken und dann die Liste darin wählen.",
	},
	textfile.Encrypted: {
		"A file in it has a password. Save it without one.",
		"Eine Datei darin hat ein Passwort. Bitte ohne Passwort speichern.",
	},
	textfile.ZIPWithoutLists: {
		"There is no list in this ZIP. Choose the list itself.",
		"In diesem ZIP ist keine Liste. Bitte die Liste selbst wählen.",
	},
	textfile.UnreadableOptOuts: {
		"A file beside the list may say who left, and can't be read. Save it as CSV or Excel workbook " +
			"(.xlsx), or leave it out.",
		"Eine Datei neben der Liste sagt womöglich, wer sich abgemeldet hat, und ist nicht lesbar. " +
			"Bitte als CSV oder Excel-Mappe (.xlsx) speichern oder weglassen.",
	},
	textfile.OptOutsWithoutIDs: {
		"A file or sheet says who left, and has no addresses. Add a column with them.",
		"Eine Datei oder ein Blatt sagt, wer sich abgemeldet hat, und hat keine Adressen. Bitte eine " +
			"Spalte damit ergänzen.",
	},
	textfile.DuplicateColumn: {
		"Several columns have the same name. Rename those that aren't meant.",
		"Mehrere Spalten heißen gleich. Bitte die umbenennen, die nicht gemeint sind.",
	},
	textfile.TooLarge: {
		"The list is too large. Split it into several files.",
		"Die Liste ist zu groß. Bitte in mehrere Dateien teilen.",
	},
}
