package lists

import _ "embed"

// meaning is a set of meanings of a word.
type meaning uint64

// The meanings of words, with their names in the vocabulary.
const (
	unsubscribedWord meaning = 1 << iota
	objectedWord
	complainedWord
	bouncedWord
	endedWord // the end of anything: an opt-out if nothing else ended
	offWord   // means that only if no other word is beside it
	notWord
	limitWord // contact is limited to the other words: "only invoices"
	pastWord

	subscribedWord
	vagueWord // may be about something else than contact, such as a course: "signed up"
	confirmedWord
	doubleOptInWord
	pendingWord
	unaskedWord
	activeWord
	allowWord
	wishWord

	gotWord // something arrived or was sent, perhaps

	contactWord
	marketingWord
	newsletterWord // e-mail, unless another channel is beside it
	emailWord
	mailWord   // e-mail, or perhaps letters
	letterWord // letters, or perhaps a newsletter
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

	otherWord // about something else than contact
	factWord  // the same with yes or no
	ownerWord // somebody other than the person
	fillerWord
	yesWord
	noWord
)

// channelNames are the channels that a word means, with the certain one first.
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
	// registerWord is an opt-out register for one channel, such as dnc, or a name, such as Robinson.
	registerWord = objectedWord | otherWord
	// partOfDenial are the words of which an opt-out has at least one.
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

// vocabulary has the words of column names, cells, and names of files and sheets alike: each line
// is a meaning, a language and its words. A hyphen is a border at which a word may be written as
// two, and * matches any ending. Accents are ignored. It grows no further: a new word for an
// opt-out is a question, because it isn't written like a name.
//
//go:embed words.txt
var vocabulary string
