package lists

import _ "embed"

// meaning is a bit set of a word's possible meanings.
type meaning uint64

// Word meanings. meaningNames maps the names in words.txt to them.
const (
	unsubscribedWord meaning = 1 << iota
	objectedWord
	complainedWord
	bouncedWord
	endedWord // something ended, possibly the subscription
	offWord   // like endedWord, but ambiguous within a phrase: "off", "left"
	notWord
	limitWord // restricts contact, as in "only invoices"
	pastWord

	subscribedWord
	vagueWord // not necessarily about contact: "signed up"
	confirmedWord
	doubleOptInWord
	pendingWord
	unaskedWord
	activeWord
	allowWord
	wishWord

	gotWord // may describe a past delivery: "received"

	contactWord
	marketingWord
	newsletterWord // email, unless another channel is mentioned
	emailWord
	mailWord   // email, or possibly postal mail
	letterWord // postal mail, or possibly a newsletter
	postWord
	phoneWord
	autocallWord
	messengerWord
	whatsappWord
	smsWord
	pushWord
	faxWord

	statusWord
	stateWord // a status, or a region
	dateWord
	sinceWord
	entryWord
	changeWord
	untilWord
	endWord
	methodWord
	sourceWord
	proofWord
	noticeWord
	noteWord // remarks

	otherWord // unrelated to contact
	factWord  // an unrelated yes/no attribute
	ownerWord // somebody other than the person
	fillerWord
	yesWord
	noWord
)

// channelNames maps a word to the channels that it can mean, with the primary meaning first.
var channelNames = map[meaning][]string{
	newsletterWord: {"email"}, emailWord: {"email"}, mailWord: {"email", "post"},
	letterWord: {"post", "email"}, postWord: {"post"}, phoneWord: {"phone", "autocall"},
	autocallWord: {"autocall"}, messengerWord: {"messenger"},
	whatsappWord: {"whatsapp", "messenger"}, smsWord: {"sms"}, pushWord: {"push"},
	faxWord: {"fax"},
}

const (
	denialWords  = unsubscribedWord | objectedWord | complainedWord | bouncedWord
	channelWords = newsletterWord | emailWord | mailWord | letterWord | postWord | phoneWord |
		autocallWord | messengerWord | whatsappWord | smsWord | pushWord | faxWord
	phoneWords = phoneWord | autocallWord | messengerWord | whatsappWord | smsWord | faxWord
	// registerWord marks the name of a single-channel opt-out registry, such as the DNC or Robinson
	// list. Robinson may also be a surname.
	registerWord = objectedWord | otherWord
	// partOfDenial is the set of opt-out keywords. Every opt-out phrase contains at least one.
	partOfDenial = denialWords | endedWord | notWord | noWord | limitWord | pastWord
	reachWords   = contactWord | marketingWord | channelWords
)

// meaningNames are the names of the meanings in the vocabulary.
var meaningNames = map[string]meaning{
	"unsubscribed": unsubscribedWord, "objected": objectedWord, "complained": complainedWord,
	"bounced": bouncedWord, "ended": endedWord, "off": endedWord | offWord, "not": notWord,
	"limit": limitWord, "past": pastWord, "register": registerWord,
	"subscribed": subscribedWord, "signup": subscribedWord | vagueWord, "confirmed": confirmedWord,
	"doubleoptin": doubleOptInWord, "pending": pendingWord, "unasked": unaskedWord,
	"active": activeWord, "allow": allowWord, "wish": wishWord, "contact": contactWord,
	"got": wishWord | gotWord, "notbyphone": notWord | phoneWord,
	"marketing": marketingWord, "newsletter": newsletterWord, "nl": newsletterWord | vagueWord,
	"email": emailWord, "mail": mailWord, "letter": letterWord, "post": postWord,
	"phone": phoneWord, "autocall": autocallWord, "messenger": messengerWord,
	"whatsapp": whatsappWord, "sms": smsWord, "push": pushWord, "fax": faxWord,
	"status": statusWord, "state": stateWord, "date": dateWord, "since": dateWord | sinceWord, "entry": entryWord,
	"change": changeWord, "until": untilWord, "end": endWord, "method": methodWord,
	"source": sourceWord, "proof": proofWord, "notice": noticeWord, "note": noteWord, "other": otherWord,
	"fact": otherWord | factWord, "owner": otherWord | ownerWord, "filler": fillerWord,
	"yes": yesWord, "no": noWord,
}

// vocabulary lists the known words in column names, cells, and file and sheet names. Each line has
// a meaning, a language and its words. A hyphen marks an optional word break, and * matches any
// suffix. Accents are ignored. colname.Words has the words for email and phones.
//
// Don't extend it: unknown opt-out phrases are already flagged for
// review, like any other text that doesn't look like a name.
//
//go:embed words.txt
var vocabulary string
