package rules

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// Sentences explain a reason in plain language. Each sentence must be true for every decision with
// that reason.
type Sentences struct {
	Person, Staff LocalizedText
	// Past explains a decision about an earlier time, to the person and to staff alike. It must
	// stay true whatever has been recorded since.
	Past LocalizedText
}

// LocalizedText holds the English and German versions of a string.
type LocalizedText [2]string

// ReasonSentences returns the explanations of a reason. They are empty for an unknown reason.
func ReasonSentences(r consent.Reason) Sentences {
	return ruleSentences[explainingRule(r)].says
}

// ReasonSource returns the legal source of a reason, as listed in docs/decisions.md. If several
// rules share the reason, it uses the one that defines its sentences.
func ReasonSource(r consent.Reason) string { return decisions.rules[explainingRule(r)].source }

// ReasonEvents returns the event kinds that the reason's sentences refer to, most relevant first.
// Other events may have contributed to the decision by ruling out another basis. The result is
// empty if the reason depends on attributes or on the policy.
func ReasonEvents(r consent.Reason) []event.Kind { return ruleSentences[explainingRule(r)].about }

// explainingRule returns the rule that defines the reason's sentences, or ruleNone.
func explainingRule(r consent.Reason) ruleID {
	for id := range ruleCount {
		if decisions.reasons[id] == r && ruleSentences[id].says != (Sentences{}) {
			return id
		}
	}
	return ruleNone
}

// ruleSentences holds the user-facing explanation of each decision reason, indexed by rule. If
// several rules produce the same reason, only one needs an entry: the first is used for all.
var ruleSentences = [ruleCount]struct {
	about []event.Kind
	says  Sentences
}{
	ruleMinorAds: {
		says: Sentences{
			Person: LocalizedText{"You are under 18, and protected from this.",
				"Sie sind unter 18 und davor geschützt."},
			Staff: LocalizedText{"Under 18, and protected from this.",
				"Unter 18 und davor geschützt."},
			Past: LocalizedText{"The person was under 18, and protected from this.",
				"Die Person war unter 18 und davor geschützt."},
		},
	},
	ruleSpecialAds: {
		says: Sentences{
			Person: LocalizedText{"It needs sensitive data, such as on health or belief, and " +
				"nothing allows that.",
				"Es braucht heikle Daten, etwa zu Gesundheit oder Glaube, und nichts erlaubt das."},
			Staff: LocalizedText{"Sensitive data, such as health or belief, and nothing allows their use.",
				"Heikle Daten wie Gesundheit oder Glaube, und nichts erlaubt ihre Nutzung."},
			Past: LocalizedText{"It needed sensitive data, and nothing allowed that.",
				"Es brauchte heikle Daten, und nichts erlaubte das."},
		},
	},
	ruleErased: {
		about: []event.Kind{event.Erased},
		says: Sentences{
			Person: LocalizedText{"Your data was erased.", "Ihre Daten wurden gelöscht."},
			Staff: LocalizedText{"Was erased, and nothing newer is recorded.",
				"Wurde gelöscht, und nichts Neueres ist erfasst."},
			Past: LocalizedText{"The data had been erased.", "Die Daten waren gelöscht worden."},
		},
	},
	ruleSuppressed: {
		about: []event.Kind{event.Suppressed, event.Erased},
		says: Sentences{
			Person: LocalizedText{"You want no advertising.", "Sie möchten keine Werbung."},
			Staff:  LocalizedText{"Is on the suppression list.", "Steht auf der Sperrliste."},
			Past: LocalizedText{"An entry in the suppression list applied.",
				"Es galt ein Eintrag in der Sperrliste."},
		},
	},
	ruleRestricted: {
		about: []event.Kind{event.Restricted},
		says: Sentences{
			Person: LocalizedText{"The use of your data is restricted.",
				"Die Nutzung Ihrer Daten ist eingeschränkt."},
			Staff: LocalizedText{"Processing is restricted.",
				"Die Verarbeitung ist eingeschränkt."},
			Past: LocalizedText{"The use of the data was restricted.",
				"Die Nutzung der Daten war eingeschränkt."},
		},
	},
	ruleObjectedMarketing: {
		about: []event.Kind{event.Objected},
		says: Sentences{
			Person: LocalizedText{"You objected to advertising.",
				"Sie haben der Werbung widersprochen."},
			Staff: LocalizedText{"Objected to marketing.", "Hat der Werbung widersprochen."},
			Past: LocalizedText{"An objection to advertising applied.",
				"Es galt ein Widerspruch gegen Werbung."},
		},
	},
	ruleUndeliverable: {
		about: []event.Kind{event.Undeliverable},
		says: Sentences{
			Person: LocalizedText{"We can't reach you at this address or number.",
				"Unter dieser Adresse oder Nummer erreichen wir Sie nicht."},
			Staff: LocalizedText{"Is recorded as undeliverable.", "Ist als unzustellbar erfasst."},
			Past: LocalizedText{"The address or number was undeliverable.",
				"Die Adresse oder Nummer war unzustellbar."},
		},
	},
	ruleSignalRefused: {
		says: Sentences{
			Person: LocalizedText{"Your browser or app refuses it.",
				"Ihr Browser oder Ihre App lehnt es ab."},
			Staff: LocalizedText{"The browser or app refuses it.",
				"Der Browser oder die App lehnt es ab."},
			Past: LocalizedText{"The browser or app refused it.",
				"Der Browser oder die App lehnte es ab."},
		},
	},
	ruleSignalObjected: {
		says: Sentences{
			Person: LocalizedText{"Your browser or app objects to it.",
				"Ihr Browser oder Ihre App widerspricht."},
			Staff: LocalizedText{"The browser or app objects to it.",
				"Der Browser oder die App widerspricht."},
			Past: LocalizedText{"The browser or app objected to it.",
				"Der Browser oder die App widersprach."},
		},
	},
	ruleSignalInvalid: {
		says: Sentences{
			Person: LocalizedText{"Your browser or app gave no clear answer.",
				"Ihr Browser oder Ihre App hat nicht eindeutig geantwortet."},
			Staff: LocalizedText{"The browser or app gave no clear answer.",
				"Der Browser oder die App hat nicht eindeutig geantwortet."},
			Past: LocalizedText{"The browser or app gave no clear answer.",
				"Der Browser oder die App hat nicht eindeutig geantwortet."},
		},
	},
	ruleWithdrawn: {
		about: []event.Kind{event.Withdrawn, event.Erased},
		says: Sentences{
			Person: LocalizedText{"You opted out.", "Sie haben sich davon abgemeldet."},
			Staff:  LocalizedText{"Opted out.", "Hat sich abgemeldet."},
			Past:   LocalizedText{"An opt-out applied.", "Es galt eine Abmeldung."},
		},
	},
	ruleRefused: {
		about: []event.Kind{event.Refused},
		says: Sentences{
			Person: LocalizedText{"You refused.", "Sie haben abgelehnt."},
			Staff:  LocalizedText{"Was asked, and refused.", "Wurde gefragt und hat abgelehnt."},
			Past:   LocalizedText{"A refusal applied.", "Es galt eine Ablehnung."},
		},
	},
	ruleObjected: {
		about: []event.Kind{event.Objected},
		says: Sentences{
			Person: LocalizedText{"You objected to this use of your data.",
				"Sie haben dieser Nutzung Ihrer Daten widersprochen."},
			Staff: LocalizedText{"Objected to this use of the data.",
				"Hat dieser Verwendung widersprochen."},
			Past: LocalizedText{"An objection to this use applied.",
				"Es galt ein Widerspruch gegen diese Nutzung."},
		},
	},
	ruleAutomated: {
		says: Sentences{
			Person: LocalizedText{"A machine alone would decide about you, and nothing allows that.",
				"Eine Maschine allein würde über Sie entscheiden, und nichts erlaubt das."},
			Staff: LocalizedText{"A machine alone would decide, and nothing allows that.",
				"Eine Maschine allein würde entscheiden, und nichts erlaubt das."},
			Past: LocalizedText{"A machine alone would have decided, and nothing allowed that.",
				"Eine Maschine allein hätte entschieden, und nichts erlaubte das."},
		},
	},
	ruleTerminal: {
		says: Sentences{
			Person: LocalizedText{"It reads from your device, and no consent to that is on record.",
				"Es liest von Ihrem Gerät, und dafür liegt uns keine Einwilligung vor."},
			Staff: LocalizedText{"Reads from the device, which needs consent.",
				"Liest vom Gerät, und das braucht eine Einwilligung."},
			Past: LocalizedText{"It read from the device, which needed consent.",
				"Es las vom Gerät, und das brauchte eine Einwilligung."},
		},
	},
	ruleUnderAge: {
		about: []event.Kind{event.Granted, event.AttributesSet},
		says: Sentences{
			Person: LocalizedText{
				"You are too young to agree alone, and no parent or guardian did.",
				"Sie sind zu jung, um allein zuzustimmen, und Ihre Sorgeberechtigten haben " +
					"nicht zugestimmt.",
			},
			Staff: LocalizedText{"Too young to agree alone, and no guardian did.",
				"Zu jung, um allein einzuwilligen, und die Sorgeberechtigten haben " +
					"nicht zugestimmt."},
			Past: LocalizedText{"The person was too young to agree alone, and no guardian had.",
				"Die Person war zu jung, um allein einzuwilligen, und die Sorgeberechtigten " +
					"hatten nicht zugestimmt."},
		},
	},
	ruleCountry: {
		says: Sentences{
			Person: LocalizedText{"Advertising this way needs your consent.",
				"Werbung auf diesem Weg braucht Ihre Einwilligung."},
			Staff: LocalizedText{"Advertising this way needs consent.",
				"Werbung auf diesem Weg braucht eine Einwilligung."},
			Past: LocalizedText{"Advertising this way needed consent.",
				"Werbung auf diesem Weg brauchte eine Einwilligung."},
		},
	},
	ruleNoCustomer: {
		says: Sentences{
			Person: LocalizedText{"No consent is on record, and the customer rules aren't met.",
				"Uns liegt keine Einwilligung vor, und die Regeln für Kunden sind nicht erfüllt."},
			Staff: LocalizedText{"Something is missing for writing to an existing customer.",
				"Etwas fehlt, um Bestandskunden anzuschreiben."},
			Past: LocalizedText{"The conditions for writing to a customer weren't met.",
				"Die Bedingungen für Nachrichten an Bestandskunden waren nicht erfüllt."},
		},
	},
	ruleUndocumented: {
		says: Sentences{
			Person: LocalizedText{"Nothing documents our interest.",
				"Unser Interesse ist nicht dokumentiert."},
			Staff: LocalizedText{"The interest isn't documented.",
				"Das Interesse ist nicht dokumentiert."},
			Past: LocalizedText{"The interest wasn't documented.",
				"Das Interesse war nicht dokumentiert."},
		},
	},
	ruleNoRelationship: {
		says: Sentences{
			Person: LocalizedText{"It is for others, such as customers.",
				"Es ist für andere, etwa für Kunden."},
			Staff: LocalizedText{"Isn't a customer, as far as is recorded.",
				"Keine Kundenbeziehung ist erfasst."},
			Past: LocalizedText{"It needed a relationship, such as that of a customer, which " +
				"isn't recorded for that time.",
				"Es brauchte eine Beziehung, etwa eine Kundenbeziehung, die für diese Zeit " +
					"nicht erfasst ist."},
		},
	},
	ruleNoConsent: {
		about: []event.Kind{event.Withdrawn, event.Refused, event.Objected},
		says: Sentences{
			Person: LocalizedText{"We have no record of your consent.",
				"Uns liegt keine Einwilligung von Ihnen vor."},
			Staff: LocalizedText{"No consent is recorded.", "Keine Einwilligung ist erfasst."},
			Past: LocalizedText{"No consent that applied at that time is recorded.",
				"Es ist keine Einwilligung erfasst, die damals galt."},
		},
	},
	ruleRequested: {
		about: []event.Kind{event.Requested},
		says: Sentences{
			Person: LocalizedText{"You were asked, and haven't answered yet.",
				"Sie wurden gefragt und haben noch nicht geantwortet."},
			Staff: LocalizedText{"Was asked, and hasn't answered yet.",
				"Wurde gefragt und hat noch nicht geantwortet."},
			Past: LocalizedText{"A request for consent was still unanswered.",
				"Eine Bitte um Einwilligung war noch unbeantwortet."},
		},
	},
	ruleInvalidated: {
		about: []event.Kind{event.Invalidated},
		says: Sentences{
			Person: LocalizedText{"The recorded consent doesn't apply.",
				"Die erfasste Einwilligung gilt nicht."},
			Staff: LocalizedText{"The consent doesn't apply.", "Die Einwilligung gilt nicht."},
			Past: LocalizedText{"The recorded consent didn't apply.",
				"Die erfasste Einwilligung galt nicht."},
		},
	},
	ruleUnproven: {
		about: []event.Kind{event.Granted},
		says: Sentences{
			Person: LocalizedText{"We can't prove that you agreed.",
				"Wir können nicht belegen, dass Sie zugestimmt haben."},
			Staff: LocalizedText{"Nothing proves the consent.", "Nichts belegt die Einwilligung."},
			Past: LocalizedText{"No sufficient proof of the consent is recorded for that time.",
				"Für diese Zeit ist kein ausreichender Nachweis der Einwilligung erfasst."},
		},
	},
	ruleUnconfirmed: {
		about: []event.Kind{event.Granted},
		says: Sentences{
			Person: LocalizedText{"We have no valid confirmation of your latest consent.",
				"Für Ihre letzte Einwilligung liegt uns keine gültige Bestätigung vor."},
			Staff: LocalizedText{"The subscription wasn't confirmed.",
				"Die Anmeldung wurde nicht bestätigt."},
			Past: LocalizedText{"The consent needed a valid confirmation, and had none.",
				"Die Einwilligung brauchte eine gültige Bestätigung und hatte keine."},
		},
	},
	ruleNotYetValid: {
		about: []event.Kind{event.Granted},
		says: Sentences{
			Person: LocalizedText{"Your consent starts on a later day.",
				"Ihre Einwilligung gilt erst ab einem späteren Tag."},
			Staff: LocalizedText{"The consent starts on a later day.",
				"Die Einwilligung gilt erst ab einem späteren Tag."},
			Past: LocalizedText{"The consent only started on a later day.",
				"Die Einwilligung galt erst ab einem späteren Tag."},
		},
	},
	ruleExpired: {
		about: []event.Kind{event.Granted},
		says: Sentences{
			Person: LocalizedText{"Your consent has expired.", "Ihre Einwilligung ist abgelaufen."},
			Staff:  LocalizedText{"The consent has expired.", "Die Einwilligung ist abgelaufen."},
			Past:   LocalizedText{"The consent had expired.", "Die Einwilligung war abgelaufen."},
		},
	},
	ruleDormant: {
		about: []event.Kind{event.Granted},
		says: Sentences{
			Person: LocalizedText{"We haven't used your consent for too long.",
				"Wir haben Ihre Einwilligung zu lange nicht genutzt."},
			Staff: LocalizedText{"The consent wasn't used for too long.",
				"Die Einwilligung wurde zu lange nicht genutzt."},
			Past: LocalizedText{"The consent hadn't been used for too long.",
				"Die Einwilligung war zu lange nicht genutzt worden."},
		},
	},
	ruleOutdated: {
		about: []event.Kind{event.Granted},
		says: Sentences{
			Person: LocalizedText{"The information that we gave you when you agreed is out of date.",
				"Was wir Ihnen bei der Einwilligung gesagt haben, reicht heute nicht mehr."},
			Staff: LocalizedText{"Agreed to a notice that is out of date.",
				"Hat einem Hinweis zugestimmt, der heute zu wenig sagt."},
			Past: LocalizedText{"The consent rested on a notice that was out of date.",
				"Die Einwilligung beruhte auf einem Hinweis, der zu wenig sagte."},
		},
	},
	ruleConsent: {
		about: []event.Kind{event.Granted},
		says: Sentences{
			Person: LocalizedText{"You agreed.", "Sie haben zugestimmt."},
			Staff: LocalizedText{"Gave consent, with all that it needs.",
				"Die Einwilligung liegt vor, mit allem, was dazugehört."},
			Past: LocalizedText{"A consent applied.", "Es galt eine Einwilligung."},
		},
	},
	ruleCustomer: {
		says: Sentences{
			Person: LocalizedText{"For goods similar to those that you bought, because you are a customer.",
				"Für ähnliche Waren wie die gekauften, weil Sie Kundin oder Kunde sind."},
			Staff: LocalizedText{"An existing customer, who was told how to object.",
				"Eine Kundenbeziehung besteht, und auf das Widerspruchsrecht wurde hingewiesen."},
			Past: LocalizedText{"The rules for existing customers allowed it.",
				"Die Regeln für Bestandskunden erlaubten es."},
		},
	},
	ruleInterest: {
		says: Sentences{
			Person: LocalizedText{"We have a legitimate interest, and no objection prevents it.",
				"Wir haben ein berechtigtes Interesse, und kein Widerspruch hindert es."},
			Staff: LocalizedText{"The interest is documented, and no objection prevents it.",
				"Das Interesse ist dokumentiert, und nichts steht dagegen."},
			Past: LocalizedText{"A documented legitimate interest allowed it.",
				"Ein dokumentiertes berechtigtes Interesse erlaubte es."},
		},
	},
	ruleContract: {
		says: Sentences{
			Person: LocalizedText{"Your contract needs it.", "Ihr Vertrag macht es nötig."},
			Staff: LocalizedText{"Needed for a contract that is active.",
				"Nötig für einen laufenden Vertrag."},
			Past: LocalizedText{"A contract needed it.", "Ein Vertrag machte es nötig."},
		},
	},
	ruleNoContract: {
		says: Sentences{
			Person: LocalizedText{"No contract with you needs it.",
				"Kein Vertrag mit Ihnen macht es nötig."},
			Staff: LocalizedText{"No active contract needs this.",
				"Kein laufender Vertrag braucht das."},
			Past: LocalizedText{"No active contract needed it.",
				"Kein laufender Vertrag machte es nötig."},
		},
	},
	ruleStatute: {
		says: Sentences{
			Person: LocalizedText{"A law demands it.", "Ein Gesetz verlangt es."},
			Staff:  LocalizedText{"A statute demands it.", "Ein Gesetz verlangt es."},
			Past:   LocalizedText{"A law demanded it.", "Ein Gesetz verlangte es."},
		},
	},
	ruleVitalInterest: {
		says: Sentences{
			Person: LocalizedText{"It protects somebody's life.", "Es schützt jemandes Leben."},
			Staff:  LocalizedText{"It protects somebody's life.", "Es schützt jemandes Leben."},
			Past:   LocalizedText{"It protected somebody's life.", "Es schützte jemandes Leben."},
		},
	},
	rulePublicTask: {
		says: Sentences{
			Person: LocalizedText{"It serves a public task.",
				"Es dient einer öffentlichen Aufgabe."},
			Staff: LocalizedText{"It serves a public task.",
				"Es dient einer öffentlichen Aufgabe."},
			Past: LocalizedText{"It served a public task.",
				"Es diente einer öffentlichen Aufgabe."},
		},
	},
	rulePresumed: {
		says: Sentences{
			Person: LocalizedText{"You act for a business that we may presume to agree.",
				"Sie handeln für ein Unternehmen, dessen Einverständnis wir annehmen dürfen."},
			Staff: LocalizedText{"A business that would agree to a call.",
				"Ein Unternehmen, das mit einem Anruf einverstanden wäre."},
			Past: LocalizedText{"The consent of a business to a call could be presumed.",
				"Das Einverständnis eines Unternehmens mit einem Anruf durfte angenommen " +
					"werden."},
		},
	},
	ruleNoBasis: {
		says: Sentences{
			Person: LocalizedText{"Nothing allows it.", "Nichts erlaubt es."},
			Staff:  LocalizedText{"No rule allows it.", "Keine Regel erlaubt es."},
			Past:   LocalizedText{"No rule allowed it.", "Keine Regel erlaubte es."},
		},
	},
	ruleUnclassified: {
		about: []event.Kind{event.Objected, event.Suppressed, event.Erased},
		says: Sentences{
			Person: LocalizedText{"You want no advertising, and this may count as advertising.",
				"Sie möchten keine Werbung, und dies kann als Werbung gelten."},
			Staff: LocalizedText{"Wants no advertising, and this may count as advertising.",
				"Möchte keine Werbung, und dies kann als Werbung gelten."},
			Past: LocalizedText{"An objection to advertising applied, and this may have " +
				"counted as advertising.",
				"Es galt ein Widerspruch gegen Werbung, und dies konnte als Werbung gelten."},
		},
	},
}
