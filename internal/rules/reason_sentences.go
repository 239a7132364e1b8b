package rules

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// Sentences explain a reason in plain language. Each sentence must be true for every decision with
// that reason.
type Sentences struct {
	Person, Staff LocalizedText
	// Report is the wording for a supervisory authority. It follows "Yes:" or "No:", and fits both
	// current and past decisions. %s is a placeholder for the time of the consent or opt-out.
	Report LocalizedText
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
			Report: LocalizedText{"under 18, and protected from this",
				"unter 18 und davor geschützt"},
		},
	},
	ruleSpecialAds: {
		says: Sentences{
			Person: LocalizedText{"It needs sensitive data, such as on health or belief, and " +
				"nothing allows that.",
				"Es braucht heikle Daten, etwa zu Gesundheit oder Glaube, und nichts erlaubt das."},
			Staff: LocalizedText{"Sensitive data, such as health or belief, and nothing allows their use.",
				"Heikle Daten wie Gesundheit oder Glaube, und nichts erlaubt ihre Nutzung."},
			Report: LocalizedText{"it needs sensitive data, and nothing allows that",
				"es braucht heikle Daten, und nichts erlaubt das"},
		},
	},
	ruleErased: {
		about: []event.Kind{event.Erased},
		says: Sentences{
			Person: LocalizedText{"Your data was erased.", "Ihre Daten wurden gelöscht."},
			Staff: LocalizedText{"Was erased, and nothing newer is recorded.",
				"Wurde gelöscht, und nichts Neueres ist erfasst."},
			Report: LocalizedText{"the data was erased %s, and nothing newer is recorded",
				"die Daten wurden %s gelöscht, und nichts Neueres ist erfasst"},
		},
	},
	ruleSuppressed: {
		about: []event.Kind{event.Suppressed, event.Erased},
		says: Sentences{
			Person: LocalizedText{"You want no advertising.", "Sie möchten keine Werbung."},
			Staff:  LocalizedText{"Is on the suppression list.", "Steht auf der Sperrliste."},
			Report: LocalizedText{"the person was put on the suppression list %s",
				"die Person wurde %s auf die Sperrliste gesetzt"},
		},
	},
	ruleRestricted: {
		about: []event.Kind{event.Restricted},
		says: Sentences{
			Person: LocalizedText{"The use of your data is restricted.",
				"Die Nutzung Ihrer Daten ist eingeschränkt."},
			Staff: LocalizedText{"Processing is restricted.",
				"Die Verarbeitung ist eingeschränkt."},
			Report: LocalizedText{"the use of the data was restricted %s",
				"die Nutzung der Daten wurde %s eingeschränkt"},
		},
	},
	ruleObjectedMarketing: {
		about: []event.Kind{event.Objected},
		says: Sentences{
			Person: LocalizedText{"You objected to advertising.",
				"Sie haben der Werbung widersprochen."},
			Staff: LocalizedText{"Objected to marketing.", "Hat der Werbung widersprochen."},
			Report: LocalizedText{"the person objected to advertising %s",
				"die Person hat %s der Werbung widersprochen"},
		},
	},
	ruleUndeliverable: {
		about: []event.Kind{event.Undeliverable},
		says: Sentences{
			Person: LocalizedText{"We can't reach you at this address or number.",
				"Unter dieser Adresse oder Nummer erreichen wir Sie nicht."},
			Staff: LocalizedText{"Is recorded as undeliverable.", "Ist als unzustellbar erfasst."},
			Report: LocalizedText{"the address or number was recorded as undeliverable %s",
				"die Adresse oder Nummer wurde %s als unzustellbar erfasst"},
		},
	},
	ruleSignalRefused: {
		says: Sentences{
			Person: LocalizedText{"Your browser or app refuses it.",
				"Ihr Browser oder Ihre App lehnt es ab."},
			Staff: LocalizedText{"The browser or app refuses it.",
				"Der Browser oder die App lehnt es ab."},
			Report: LocalizedText{"the browser or app refuses it",
				"der Browser oder die App lehnt es ab"},
		},
	},
	ruleSignalObjected: {
		says: Sentences{
			Person: LocalizedText{"Your browser or app objects to it.",
				"Ihr Browser oder Ihre App widerspricht."},
			Staff: LocalizedText{"The browser or app objects to it.",
				"Der Browser oder die App widerspricht."},
			Report: LocalizedText{"the browser or app objects to it",
				"der Browser oder die App widerspricht"},
		},
	},
	ruleSignalInvalid: {
		says: Sentences{
			Person: LocalizedText{"Your browser or app gave no clear answer.",
				"Ihr Browser oder Ihre App hat nicht eindeutig geantwortet."},
			Staff: LocalizedText{"The browser or app gave no clear answer.",
				"Der Browser oder die App hat nicht eindeutig geantwortet."},
			Report: LocalizedText{"the browser or app gave no clear answer",
				"der Browser oder die App hat nicht eindeutig geantwortet"},
		},
	},
	ruleWithdrawn: {
		about: []event.Kind{event.Withdrawn, event.Erased},
		says: Sentences{
			Person: LocalizedText{"You opted out.", "Sie haben sich davon abgemeldet."},
			Staff:  LocalizedText{"Opted out.", "Hat sich abgemeldet."},
			Report: LocalizedText{"the consent was withdrawn %s",
				"die Einwilligung wurde %s widerrufen"},
		},
	},
	ruleRefused: {
		about: []event.Kind{event.Refused},
		says: Sentences{
			Person: LocalizedText{"You refused.", "Sie haben abgelehnt."},
			Staff:  LocalizedText{"Was asked, and refused.", "Wurde gefragt und hat abgelehnt."},
			Report: LocalizedText{"the person was asked, and refused %s",
				"die Person wurde gefragt und hat %s abgelehnt"},
		},
	},
	ruleObjected: {
		about: []event.Kind{event.Objected},
		says: Sentences{
			Person: LocalizedText{"You objected to this use of your data.",
				"Sie haben dieser Nutzung Ihrer Daten widersprochen."},
			Staff: LocalizedText{"Objected to this use of the data.",
				"Hat dieser Verwendung widersprochen."},
			Report: LocalizedText{"the person objected to this %s",
				"die Person hat dem %s widersprochen"},
		},
	},
	ruleAutomated: {
		says: Sentences{
			Person: LocalizedText{"A machine alone would decide about you, and nothing allows that.",
				"Eine Maschine allein würde über Sie entscheiden, und nichts erlaubt das."},
			Staff: LocalizedText{"A machine alone would decide, and nothing allows that.",
				"Eine Maschine allein würde entscheiden, und nichts erlaubt das."},
			Report: LocalizedText{"a machine alone would decide, and nothing allows that",
				"eine Maschine allein würde entscheiden, und nichts erlaubt das"},
		},
	},
	ruleTerminal: {
		says: Sentences{
			Person: LocalizedText{"It reads from your device, and no consent to that is on record.",
				"Es liest von Ihrem Gerät, und dafür liegt uns keine Einwilligung vor."},
			Staff: LocalizedText{"Reads from the device, which needs consent.",
				"Liest vom Gerät, und das braucht eine Einwilligung."},
			Report: LocalizedText{"it reads from the device, which needs consent",
				"es liest vom Gerät, und das braucht eine Einwilligung"},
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
			Report: LocalizedText{"too young to agree alone, and no guardian did",
				"zu jung, um allein einzuwilligen, und die Sorgeberechtigten haben " +
					"nicht zugestimmt"},
		},
	},
	ruleCountry: {
		says: Sentences{
			Person: LocalizedText{"Advertising this way needs your consent.",
				"Werbung auf diesem Weg braucht Ihre Einwilligung."},
			Staff: LocalizedText{"Advertising this way needs consent.",
				"Werbung auf diesem Weg braucht eine Einwilligung."},
			Report: LocalizedText{"advertising this way needs consent",
				"Werbung auf diesem Weg braucht eine Einwilligung"},
		},
	},
	ruleNoCustomer: {
		says: Sentences{
			Person: LocalizedText{"No consent is on record, and the customer rules aren't met.",
				"Uns liegt keine Einwilligung vor, und die Regeln für Kunden sind nicht erfüllt."},
			Staff: LocalizedText{"Something is missing for writing to an existing customer.",
				"Etwas fehlt, um Bestandskunden anzuschreiben."},
			Report: LocalizedText{"no consent is recorded, and something is missing for " +
				"writing to a customer",
				"keine Einwilligung ist erfasst, und für Nachrichten an Bestandskunden " +
					"fehlt etwas"},
		},
	},
	ruleUndocumented: {
		says: Sentences{
			Person: LocalizedText{"Nothing documents our interest.",
				"Unser Interesse ist nicht dokumentiert."},
			Staff: LocalizedText{"The interest isn't documented.",
				"Das Interesse ist nicht dokumentiert."},
			Report: LocalizedText{"the interest isn't documented",
				"das Interesse ist nicht dokumentiert"},
		},
	},
	ruleNoRelationship: {
		says: Sentences{
			Person: LocalizedText{"It is for others, such as customers.",
				"Es ist für andere, etwa für Kunden."},
			Staff: LocalizedText{"Isn't a customer, as far as is recorded.",
				"Keine Kundenbeziehung ist erfasst."},
			Report: LocalizedText{"no customer relationship is recorded",
				"keine Kundenbeziehung ist erfasst"},
		},
	},
	ruleNoConsent: {
		about: []event.Kind{event.Withdrawn, event.Refused, event.Objected},
		says: Sentences{
			Person: LocalizedText{"We have no record of your consent.",
				"Uns liegt keine Einwilligung von Ihnen vor."},
			Staff:  LocalizedText{"No consent is recorded.", "Keine Einwilligung ist erfasst."},
			Report: LocalizedText{"no consent is recorded", "keine Einwilligung ist erfasst"},
		},
	},
	ruleRequested: {
		about: []event.Kind{event.Requested},
		says: Sentences{
			Person: LocalizedText{"You were asked, and haven't answered yet.",
				"Sie wurden gefragt und haben noch nicht geantwortet."},
			Staff: LocalizedText{"Was asked, and hasn't answered yet.",
				"Wurde gefragt und hat noch nicht geantwortet."},
			Report: LocalizedText{"the person was asked %s, and didn't answer",
				"die Person wurde %s gefragt und hat nicht geantwortet"},
		},
	},
	ruleInvalidated: {
		about: []event.Kind{event.Invalidated},
		says: Sentences{
			Person: LocalizedText{"The recorded consent doesn't apply.",
				"Die erfasste Einwilligung gilt nicht."},
			Staff: LocalizedText{"The consent doesn't apply.", "Die Einwilligung gilt nicht."},
			Report: LocalizedText{"the recorded consent doesn't apply",
				"die erfasste Einwilligung gilt nicht"},
		},
	},
	ruleUnproven: {
		about: []event.Kind{event.Granted},
		says: Sentences{
			Person: LocalizedText{"We can't prove that you agreed.",
				"Wir können nicht belegen, dass Sie zugestimmt haben."},
			Staff:  LocalizedText{"Nothing proves the consent.", "Nichts belegt die Einwilligung."},
			Report: LocalizedText{"nothing proves the consent", "nichts belegt die Einwilligung"},
		},
	},
	ruleUnconfirmed: {
		about: []event.Kind{event.Granted},
		says: Sentences{
			Person: LocalizedText{"We have no record of your confirmation.",
				"Uns liegt keine Bestätigung von Ihnen vor."},
			Staff: LocalizedText{"The subscription wasn't confirmed.",
				"Die Anmeldung wurde nicht bestätigt."},
			Report: LocalizedText{"the consent given %s wasn't confirmed",
				"die %s erteilte Einwilligung wurde nicht bestätigt"},
		},
	},
	ruleNotYetValid: {
		about: []event.Kind{event.Granted},
		says: Sentences{
			Person: LocalizedText{"Your consent starts on a later day.",
				"Ihre Einwilligung gilt erst ab einem späteren Tag."},
			Staff: LocalizedText{"The consent starts on a later day.",
				"Die Einwilligung gilt erst ab einem späteren Tag."},
			Report: LocalizedText{"the consent only starts on a later day",
				"die Einwilligung gilt erst ab einem späteren Tag"},
		},
	},
	ruleExpired: {
		about: []event.Kind{event.Granted},
		says: Sentences{
			Person: LocalizedText{"Your consent has expired.", "Ihre Einwilligung ist abgelaufen."},
			Staff:  LocalizedText{"The consent has expired.", "Die Einwilligung ist abgelaufen."},
			Report: LocalizedText{"the consent given %s has expired",
				"die %s erteilte Einwilligung ist abgelaufen"},
		},
	},
	ruleDormant: {
		about: []event.Kind{event.Granted},
		says: Sentences{
			Person: LocalizedText{"We haven't used your consent for too long.",
				"Wir haben Ihre Einwilligung zu lange nicht genutzt."},
			Staff: LocalizedText{"The consent wasn't used for too long.",
				"Die Einwilligung wurde zu lange nicht genutzt."},
			Report: LocalizedText{"the consent given %s wasn't used for too long",
				"die %s erteilte Einwilligung wurde zu lange nicht genutzt"},
		},
	},
	ruleOutdated: {
		about: []event.Kind{event.Granted},
		says: Sentences{
			Person: LocalizedText{"The information that we gave you when you agreed is out of date.",
				"Was wir Ihnen bei der Einwilligung gesagt haben, reicht heute nicht mehr."},
			Staff: LocalizedText{"Agreed to a notice that is out of date.",
				"Hat einem Hinweis zugestimmt, der heute zu wenig sagt."},
			Report: LocalizedText{"the consent given %s rests on a notice that is out of date",
				"die %s erteilte Einwilligung beruht auf einem Hinweis, der zu wenig sagt"},
		},
	},
	ruleConsent: {
		about: []event.Kind{event.Granted},
		says: Sentences{
			Person: LocalizedText{"You agreed.", "Sie haben zugestimmt."},
			Staff: LocalizedText{"Gave consent, with all that it needs.",
				"Die Einwilligung liegt vor, mit allem, was dazugehört."},
			Report: LocalizedText{"consent was given %s", "die Einwilligung wurde %s erteilt"},
		},
	},
	ruleCustomer: {
		says: Sentences{
			Person: LocalizedText{"For goods similar to those that you bought, because you are a customer.",
				"Für ähnliche Waren wie die gekauften, weil Sie Kundin oder Kunde sind."},
			Staff: LocalizedText{"An existing customer, who was told how to object.",
				"Eine Kundenbeziehung besteht, und auf das Widerspruchsrecht wurde hingewiesen."},
			Report: LocalizedText{"the person is an existing customer",
				"es besteht eine Kundenbeziehung"},
		},
	},
	ruleInterest: {
		says: Sentences{
			Person: LocalizedText{"We have a legitimate interest, and you haven't objected.",
				"Wir haben ein berechtigtes Interesse, und Sie haben nicht widersprochen."},
			Staff: LocalizedText{"The interest is documented, and the person hasn't objected.",
				"Das Interesse ist dokumentiert, und nichts steht dagegen."},
			Report: LocalizedText{"the interest is documented, and the person hadn't objected",
				"das Interesse ist dokumentiert, und nichts steht dagegen"},
		},
	},
	ruleContract: {
		says: Sentences{
			Person: LocalizedText{"Your contract needs it.", "Ihr Vertrag macht es nötig."},
			Staff: LocalizedText{"Needed for a contract that is active.",
				"Nötig für einen laufenden Vertrag."},
			Report: LocalizedText{"a contract needs it", "ein Vertrag macht es nötig"},
		},
	},
	ruleNoContract: {
		says: Sentences{
			Person: LocalizedText{"No contract with you needs it.",
				"Kein Vertrag mit Ihnen macht es nötig."},
			Staff: LocalizedText{"No active contract needs this.",
				"Kein laufender Vertrag braucht das."},
			Report: LocalizedText{"no active contract needs it",
				"kein laufender Vertrag braucht das"},
		},
	},
	ruleStatute: {
		says: Sentences{
			Person: LocalizedText{"A law demands it.", "Ein Gesetz verlangt es."},
			Staff:  LocalizedText{"A statute demands it.", "Ein Gesetz verlangt es."},
			Report: LocalizedText{"a law demands it", "ein Gesetz verlangt es"},
		},
	},
	ruleVitalInterest: {
		says: Sentences{
			Person: LocalizedText{"It protects somebody's life.", "Es schützt jemandes Leben."},
			Staff:  LocalizedText{"It protects somebody's life.", "Es schützt jemandes Leben."},
			Report: LocalizedText{"it protects somebody's life", "es schützt jemandes Leben"},
		},
	},
	rulePublicTask: {
		says: Sentences{
			Person: LocalizedText{"It serves a public task.",
				"Es dient einer öffentlichen Aufgabe."},
			Staff: LocalizedText{"It serves a public task.",
				"Es dient einer öffentlichen Aufgabe."},
			Report: LocalizedText{"it serves a public task", "es dient einer öffentlichen Aufgabe"},
		},
	},
	rulePresumed: {
		says: Sentences{
			Person: LocalizedText{"You act for a business that we may presume to agree.",
				"Sie handeln für ein Unternehmen, dessen Einverständnis wir annehmen dürfen."},
			Staff: LocalizedText{"A business that would agree to a call.",
				"Ein Unternehmen, das mit einem Anruf einverstanden wäre."},
			Report: LocalizedText{"a business that would agree to a call",
				"ein Unternehmen, das mit einem Anruf einverstanden wäre"},
		},
	},
	ruleNoBasis: {
		says: Sentences{
			Person: LocalizedText{"Nothing allows it.", "Nichts erlaubt es."},
			Staff:  LocalizedText{"No rule allows it.", "Keine Regel erlaubt es."},
			Report: LocalizedText{"no rule allows it", "keine Regel erlaubt es"},
		},
	},
	ruleUnclassified: {
		about: []event.Kind{event.Objected, event.Suppressed, event.Erased},
		says: Sentences{
			Person: LocalizedText{"You want no advertising, and this may count as advertising.",
				"Sie möchten keine Werbung, und dies kann als Werbung gelten."},
			Staff: LocalizedText{"Wants no advertising, and this may count as advertising.",
				"Möchte keine Werbung, und dies kann als Werbung gelten."},
			Report: LocalizedText{"the person wants no advertising, and this may count as such",
				"die Person möchte keine Werbung, und dies kann als solche gelten"},
		},
	},
}
