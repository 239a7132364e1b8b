package enumerate

// topicSpec is an alphabet, with the length up to which all its histories are tried. The alphabets
// decide what is found: a bug that another test finds deserves a letter or a topic.
type topicSpec struct {
	name     string
	length   int
	settings string // the names of policies and options
	alphabet string // see letter
}

var options = []string{
	"later",   // each question is asked again years later
	"also",    // a check of the id a names b as an alias, and a check of b names a
	"seconds", // steps are two seconds apart, instead of 32 days
	"instant", // all steps are one write
	"apart",   // the pseudonyms of a person are far apart, and in reverse order
	"renamed", // the first policy has news/mail, and one with news/email follows the last step

	// These options turn on the promises of the same names, which take time.
	"past", "replica", "together", "summaries",

	"forgets",  // news has forget_after, and the only promise is "forgetting"
	"latekey",  // with forgets: the first policy lacks forget_after
	"racing",   // with forgets: each step comes between the choice of ids and their deletion
	"oneentry", // with forgets: each step shares its log entry with that deletion
}

var topics = []topicSpec{
	// Consents with and without time, reference and proof.
	{"forms", 4, "consent doi customer either interest profile past", `
		grant a, grant a dated, grant a before#, grant a noref hash, grant a noproof,
		grant a dated form#, evidence a, confirm a form#, confirm a noref, withdraw a,
		withdraw a before#, object a profiling, object a marketing all, lift a, grant a import,
		erase a, nightly#, again#, retract#`},

	// Each opt-out, and what takes it back.
	{"revocation", 4, "consent customer either interest contract past", `
		sale a, grant a, withdraw a, withdraw a offers, object a, object a marketing all,
		suppress a, restrict a, erase a, lift a, lift a noref, lift a dated, unsuppress a,
		unrestrict a, contract a dated, cancel a, nightly#, again#, retract#`},

	// Two ids of one person.
	{"links", 4, "consent customer either interest past", `
		link a b, unlink a, unlink b, never a b, grant a, grant b dated, sale a, withdraw a,
		withdraw b, object b, erase b, erase a, lift a, lift b, invalidate b all, copy# a,
		copy# b, nightly#, retract#`},

	// Restores of linked ids.
	{"restore", 4, "consent customer either interest past replica", `
		link a b, unlink a, unlink b, never a b, grant a, grant b, withdraw b, object b,
		erase b, lift b, copy# a, nightly#, retract#, restore#`},

	// Lists, their undo, and a nightly sync beside them.
	{"imports", 4, "consent customer either interest past", `
		grant a, grant a import, grant a dated import, withdraw a, withdraw a import,
		withdraw a dated import, erase a import, sale a, lift a, again#, again# import,
		nightly#, nightly# import, undo#, retract#, restore#`},

	// Dated events that arrive late.
	{"order", 4, "consent doi customer either interest profile once", `
		grant a dated, grant a before#, grant a before# ended, confirm a dated noref,
		confirm a before# noref, withdraw a dated, withdraw a before#,
		object a dated profiling, object a before#, lift a dated, lift a before#,
		erase a dated, erase a before#, use a dated, use a before#, sale a dated,
		sale a before#, withdraw a at#`},

	// Events within the five minutes for clocks.
	{"seconds", 4, "consent either interest seconds", `
		link a b, unlink a, unlink b, unlink b lag before#, grant a, grant b,
		grant a lag before#, withdraw a, withdraw b, withdraw b before#, erase b before#,
		lift b, nightly#`},

	// Ages and guardians.
	{"children", 4, "consent customer interest past", `
		child a, child b, adult a, guardian a, guardian a noref, guardian b, guardian a news,
		veto a, veto b, grant a, link a b, unlink b, erase a, erase b, nightly#, retract#`},

	// Consents that start, end, or are used up.
	{"terms", 4, "consent doi customer doi-customer either once strict vital later", `
		grant a, grant a confirmed, grant a ends, grant a starts, grant a dated ended,
		grant a noproof ends, grant a oldnotice, confirm a form#, grant a preticked form#,
		invalidate a, sale a, lift a, withdraw a, use a, use a form#, request a, nightly#,
		retract#`},

	// Dates that are lifted, before a consent with other dates is found invalid.
	{"newterms", 5, "customer later", `
		grant a dated ended, grant a ends, grant a starts, grant a preticked form#, sale a, lift a`},

	// An expired form comes again with a new date after a revocation.
	{"oldterms", 6, "customer later", `
		sale a, grant a dated ended, grant a dated form#, lift a, invalidate a`},

	// Links that end and return.
	{"relink", 5, "consent interest past", `
		link a b, unlink a, unlink b, never a b, withdraw b, grant b, copy# a, restore#`},

	// A chain of three ids.
	{"three", 5, "interest", `
		link a b, link b c, unlink a, unlink b, never a b, withdraw a, withdraw c, restore#`},

	// Two ids that are linked again, after one of them was linked with a third.
	{"reunion", 6, "interest", `
		link a b, link b c, unlink a, unlink b, object a, object c`},

	// Links and unlinks that arrive late.
	{"latelinks", 4, "consent interest", `
		link a b dated, link a b before#, link b c dated, unlink b dated, unlink b before#,
		unlink a before#, withdraw a dated, withdraw b before#, erase b dated, erase b before#,
		lift b dated, grant a dated`},

	// A form that is replayed under another id.
	{"replays", 5, "consent doi profile once", `
		link a b, unlink b, grant b confirmed, withdraw b, erase b, object b profiling,
		use b form#, copy# a, retract#`},

	// The row of an undated list that is replayed under another id.
	{"replayedrows", 5, "consent", `
		link a b, unlink b, grant b import, withdraw a, object b, copy# a, undo#`},

	// More consents than a record holds.
	{"many", 7, "consent doi either vital doi-customer later", `
		grant a confirmed, grant a noproof, grant a dated ended, grant a noproof ends`},

	// Linked ids that a restore reaches at different times.
	{"apart", 4, "consent interest past apart", `
		link a b, link a b before#, link a b import, link a b c, unlink a, unlink b,
		unlink b before#, withdraw a, withdraw b, withdraw b before#, erase b, grant b,
		retract#, undo#, restore#`},

	// What stays of a removed form.
	{"tombs", 5, "consent doi", `
		grant a dated import, grant a confirmed, withdraw a, erase a, nightly#, retract#,
		undo#, restore#`},

	// A fifth consent, beside uses and sales.
	{"fifth", 6, "consent doi customer doi-customer either vital once later", `
		grant a, grant a confirmed, grant a confirmed ends, grant a noproof ends, sale a,
		use a`},

	// Three ids that are each linked with both others.
	{"ring", 5, "interest past", `
		link a b, link b c, link a c before#, unlink b, unlink c before#, never b c,
		withdraw c, retract#, restore#`},

	// Facts that a restore has to keep.
	{"limits", 4, "consent customer either once contract past", `
		child a, veto a, guardian a, use a, cancel a, contract a dated, request a, grant a,
		grant a dated ended, sale a, link a b, veto b, erase a, retract#, restore#`},

	// An audit, and an unlink long after it.
	{"owner", 6, "interest", `
		link a b, withdraw a, invalidate b all, grant b, unlink b, restore#`},

	// Events at the same instant.
	{"ties", 4, "consent doi customer either interest", `
		grant a dated, grant a at#, withdraw a dated, withdraw a at#, object a at#,
		lift a dated, lift a at#, restrict a at#, unrestrict a at#, erase a at#,
		unsuppress a at#, sale a dated, confirm a at# noref`},

	// Undated consents, and the blocking events of a linked id.
	{"mixed", 4, "consent doi customer either interest profile", `
		link a b, grant a noref hash confirmed, grant a import confirmed, grant b confirmed,
		object b profiling, suppress b, restrict b, unrestrict a, unsuppress a,
		erase b before#, confirm a noref, sale a, withdraw b offers, lift a, unlink b, copy# a,
		retract#`},

	// Replays of consents that lack something.
	{"shared", 4, "consent doi customer either once strict later", `
		link a b, grant b ends, grant b, grant b oldnotice, grant b noproof, copy# a,
		withdraw b, invalidate b, grant b preticked form#, lift a, sale a, confirm a form#,
		use a form#, use b, unlink b, retract#`},

	// One form with several times.
	{"again", 5, "consent doi once either", `
		grant a dated, grant a dated form#, confirm a form#, withdraw a, withdraw a before#,
		erase a, use a form#, nightly#, retract#`},

	// Sales and contracts around an erasure.
	{"erased", 5, "customer interest contract", `
		sale a, erase a, erase a before#, unsuppress a, contract a dated, cancel a,
		cancel a before#, nightly#, retract#`},

	// A guardian who decides under another id.
	{"guardians", 5, "consent", `
		child b, guardian b, guardian a noref, veto b, veto b before#, grant a, link a b,
		unlink b, nightly#, retract#`},

	// A guardian's refusal around the 18th birthday.
	{"teens", 4, "consent", `
		teen a, teen b, teen c, veto a dated, veto a dated old, veto b dated old,
		veto c dated old, grant a, grant a dated old, link a b c`},

	// Consents in spite of a restriction.
	{"restricted", 4, "lax", `
		restrict a, restrict b, unrestrict a, grant a overriding, grant a overriding noref,
		grant a overriding import, link a b, nightly#`},

	// Blocking events that arrive after their revocation.
	{"late", 4, "consent doi customer either interest", `
		grant a confirmed, grant a noref hash confirmed, lift a, lift a noref,
		unsuppress a noref, unrestrict a noref, deliver a noref, sale a, withdraw a before#,
		object a before#, suppress a before#, restrict a before#, bounce a before#,
		erase a before#, nightly#`},

	// Revocations without a reference in other words, beside opt-outs of their own source.
	{"synced", 4, "interest", `
		lift a noref, lift a noref all, lift a noref offers, lift a noref phone, object a,
		object a synced, withdraw a offers synced`},

	// Revocations without a reference that a sync sends to both ids.
	{"bothids", 4, "interest past", `
		link a b, lift a noref, unsuppress a noref, unrestrict a noref, object a,
		object a synced, suppress a, restrict a, copy# b`},

	// The same under an id that a check only names. Such a replay still revokes the
	// opt-outs of its own id.
	{"namedids", 4, "interest also", `
		lift a noref, unsuppress a noref, unrestrict a noref, withdraw a, object a, suppress a,
		restrict a, copy# b`},

	// Such revocations under linked ids, beside an opt-out of their own source.
	{"resynced", 5, "interest", `
		link a b, lift a noref, lift b noref, object a, object b synced`},

	// Proofs that arrive after their consent, or again.
	{"proofs", 4, "consent summaries", `
		grant a, grant a dated noproof, evidence a, evidence a form#, withdraw a, erase a,
		nightly#, retract#`},

	// A proof that is replayed under another id.
	{"reproved", 5, "consent", `
		link a b, evidence a, withdraw a, grant b dated noproof, copy# b`},

	// A link at each login, of which the history keeps two.
	{"logins", 6, "interest", `
		link a b, withdraw b, unlink a before#, retract# login`},

	// The day of a sale, stated or assumed.
	{"saledays", 4, "recent customer summaries", `
		sale a, sale a noref, sale a noref old, sale a noref assumed, erase a, unsuppress a,
		nightly#`},

	// Sales and contracts as a sync sends them, without a reference.
	{"syncs", 4, "customer contract past", `
		sale a noref, sale a noref assumed, contract a noref, cancel a, erase a, unsuppress a,
		nightly#, retract#`},

	// A phone number that is reassigned.
	{"newowner", 5, "consent interest seconds", `
		link a b, withdraw a, withdraw b, invalidate b all, grant b, unlink b`},

	// The sale and the contract of a number that is reassigned.
	{"nextowner", 5, "customer contract seconds", `
		link a b, sale a, contract a, withdraw a offers, invalidate a all, unlink a, nightly#`},

	// A number that is reassigned with a bare date, or before a restore.
	{"formerowner", 5, "contract interest seconds", `
		link a b dated old, contract a dated, object a dated, invalidate a all dated,
		unlink a dated, unlink a date, restore#`},

	// A number that is reassigned twice, around a restore.
	{"twice", 6, "interest seconds", `
		link a b, invalidate a all, object a, unlink a, restore#`},

	// A number that is reassigned after the person's other id has left.
	{"lastid", 5, "interest seconds", `
		link a b, unlink a, unlink a before#, never a b, object b, invalidate b all, unlink b`},

	// The same, with a link after the invalidation.
	{"nextlink", 6, "interest seconds", `
		link a b, unlink a, object b, invalidate b all, link b c, unlink b`},

	// A number that is reassigned at one instant.
	{"reassignment", 4, "consent customer interest summaries", `
		link a b dated, sale a dated, sale a at#, object a dated, invalidate a all dated,
		invalidate a all at#, unlink a dated, unlink a at#, retract#`},

	// A permission that is renamed, removed, and declared again.
	{"policies", 4, "consent customer either interest renamed", `
		policy, policy lacking, grant a, grant a oldname, sale a, withdraw a,
		withdraw a oldname, object b, lift b, link a b`},

	// Opt-outs that are lifted under the former name.
	{"oldnames", 4, "consent lax customer either renamed", `
		policy, grant a, grant a dated noproof, sale a, withdraw a oldname, lift a oldname`},

	// Opt-outs while the policy lacks their permission.
	{"removed", 4, "consent interest", `
		policy, policy lacking, grant a, withdraw b, link a b, restore#`},

	// Customers whose ids have different countries.
	{"countries", 4, "customer abroad past", `
		sale a, germany a, germany b, poland a, poland b, poland a before#, nowhere a,
		link a b, unlink b, nightly#, retract#, restore#`},

	// Countries around an erasure.
	{"moved", 5, "abroad", `
		sale a, germany a, poland a, erase a, unsuppress a, nightly#`},

	// An erased customer who returns, where only consumers get mail without consent.
	{"returned", 5, "consumers", `
		sale a, germany a, consumer a, erase a, unsuppress a`},

	// Recorded consent strings and Global Privacy Control.
	{"strings", 4, "tcf later also", `
		grant a string, grant a string dated, grant a string after#, refuse a string dated,
		refuse a string before#, gpc a, gpc b, grant a, withdraw a before#, withdraw b, lift a,
		erase a, retract#`},

	// An alias in the check.
	{"cookies", 4, "consent customer either interest once also", `
		grant a, grant b, sale a, withdraw b, object b, erase b, child b, lift a, lift b,
		use b form#, link b c, withdraw c, copy# a, retract#`},

	// Dated events that share a write.
	{"writes", 4, "consent doi either interest together", `
		grant a dated, grant a before#, confirm a dated form#, withdraw a dated,
		withdraw b before#, lift a dated, erase a dated, link a b dated, unlink b dated,
		nightly#`},

	// Events without a time that share a write.
	{"onewrite", 4, "consent doi customer either interest instant", `
		grant a, confirm a form#, sale a, withdraw a, object b, lift a, erase a, unsuppress a,
		link a b, invalidate a all, unlink a`},

	// A replica that restarts between two events.
	{"restarts", 4, "consent interest", `
		grant a import, grant a, withdraw b, erase a, link a b, nightly#, retract#, undo#,
		restart, snapshot`},

	// Summaries of many kinds of events.
	{"long", 4, "consent doi customer interest once summaries", `
		grant a, grant a before#, confirm a form#, use a form#, sale a, withdraw a, lift a,
		erase a, link a b, copy# b, nightly#, retract#`},

	// Summaries that are brought up to date several times.
	{"longer", 6, "consent interest summaries", `
		grant a, withdraw a, nightly#`},

	// Old consents that are replayed after their record is deleted.
	{"forgotten", 4, "consent forgets", `
		grant a dated, grant a before#, withdraw a, wait, again#, nightly#, nightly# stamped,
		nightly# import`},

	// An id from a list without dates must be kept.
	{"forgottenlists", 4, "consent forgets", `
		grant a import, grant a, refuse a, withdraw a, wait, nightly# import`},

	// Replays of proofs, and of consents with unusual dates.
	{"forgottenforms", 4, "consent forgets", `
		grant a dated ahead, grant a dated ended, grant a dated noproof, grant a dated form#,
		evidence a dated, withdraw a import, wait, again#`},

	// Confirmations that are replayed, or name a form after its time.
	{"forgottenmails", 4, "consent forgets", `
		grant a dated confirmed, grant a dated, confirm a dated form#, adddoi, nightly#`},

	// Aliases, beside consents without a time from before and after the key.
	{"forgottenaliases", 4, "consent forgets latekey racing", `
		grant a import, grant b dated, refuse b, refuse b before#, copy# a, key, wait`},

	// Later policies that allow more.
	{"forgottenpolicies", 4, "web forgets", `
		refuse a, grant a dated noproof, grant a before#, wait, extend, addbasis, addtcf,
		dropproof, unkey`},

	// Later policies that change names, or add permissions.
	{"forgottennames", 4, "consent forgets", `
		withdraw a, withdraw a purpose, sale b, wait, rename, addchannel, advertise, remove,
		addbasis`},

	// Backups from before a deletion, and a clock that is a year ahead.
	{"forgottenbackups", 4, "consent forgets", `
		grant a dated, withdraw b, extend, jump, restore#`},

	// TC strings, and opt-outs in the log entry of a deletion.
	{"forgottenstrings", 4, "tcf forgets oneentry", `
		grant a dated, grant a string, grant a string dated old, refuse b string dated,
		withdraw a, gpc a, wait`},
}
