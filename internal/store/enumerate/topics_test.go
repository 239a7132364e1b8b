package enumerate

// topicSpec defines a search space: the steps to combine and the maximum history length. The search
// can find only bugs that these steps can trigger, so add a step or a topic whenever another test
// finds a bug.
type topicSpec struct {
	name     string
	length   int
	settings string // space-separated policy and option names
	alphabet string // comma-separated steps; see the letter type
}

var options = []string{
	"later",   // repeat each check years later
	"also",    // checks pass ids a and b as aliases of each other
	"seconds", // steps are two seconds apart, instead of 32 days
	"instant", // all steps are sent in a single write
	"apart",   // a person's pseudonyms sort far apart and in reverse order
	"renamed", // the policy renames news/mail to news/email after the last step

	// These options enable the properties of the same name, which are slow to check.
	"past", "replica", "together", "summaries",

	"forgets",  // set forget_after, and check only the "forgetting" property
	"latekey",  // with forgets: the first policy lacks forget_after
	"racing",   // with forgets: each step runs between selecting ids and deleting them
	"oneentry", // with forgets: each step is in the same log entry as the deletion
}

var topics = []topicSpec{
	// This topic covers consents with and without a timestamp, a reference and proof.
	{"forms", 4, "consent doi customer either interest profile past", `
		grant a, grant a dated, grant a before#, grant a noref hash, grant a noproof,
		grant a dated form#, evidence a, confirm a form#, confirm a noref, withdraw a,
		withdraw a before#, object a profiling, object a marketing all, lift a, grant a import,
		erase a, nightly#, again#, retract#`},

	// This topic covers each kind of opt-out and its revocation.
	{"revocation", 4, "consent customer either interest contract past", `
		sale a, grant a, withdraw a, withdraw a offers, object a, object a marketing all,
		suppress a, restrict a, erase a, lift a, lift a noref, lift a dated, unsuppress a,
		unrestrict a, contract a dated, cancel a, nightly#, again#, retract#`},

	// This topic covers two linked ids of the same person.
	{"links", 4, "consent customer either interest past", `
		link a b, unlink a, unlink b, never a b, grant a, grant b dated, sale a, withdraw a,
		withdraw b, object b, erase b, erase a, lift a, lift b, invalidate b all, copy# a,
		copy# b, nightly#, retract#`},

	// This topic covers backup restores that involve linked ids.
	{"restore", 4, "consent customer either interest past replica", `
		link a b, unlink a, unlink b, never a b, grant a, grant b, withdraw b, object b,
		erase b, lift b, copy# a, nightly#, retract#, restore#`},

	// This topic covers imports and their undo, interleaved with a nightly sync.
	{"imports", 4, "consent customer either interest past", `
		grant a, grant a import, grant a dated import, withdraw a, withdraw a import,
		withdraw a dated import, erase a import, sale a, lift a, again#, again# import,
		nightly#, nightly# import, undo#, retract#, restore#`},

	// This topic covers dated events that arrive out of order.
	{"order", 4, "consent doi customer either interest profile once", `
		grant a dated, grant a before#, grant a before# ended, confirm a dated noref,
		confirm a before# noref, withdraw a dated, withdraw a before#,
		object a dated profiling, object a before#, lift a dated, lift a before#,
		erase a dated, erase a before#, use a dated, use a before#, sale a dated,
		sale a before#, withdraw a at#`},

	// This topic covers events within the five-minute clock skew window.
	{"seconds", 4, "consent either interest seconds", `
		link a b, unlink a, unlink b, unlink b lag before#, grant a, grant b,
		grant a lag before#, withdraw a, withdraw b, withdraw b before#, erase b before#,
		lift b, nightly#`},

	// This topic covers birth dates and guardian authorisations.
	{"children", 4, "consent customer interest past", `
		child a, child b, adult a, guardian a, guardian a noref, guardian b, guardian a news,
		veto a, veto b, grant a, link a b, unlink b, erase a, erase b, nightly#, retract#`},

	// This topic covers consents with a start date, an expiry or a single use.
	{"terms", 4, "consent doi customer doi-customer either once strict vital later", `
		grant a, grant a confirmed, grant a ends, grant a starts, grant a dated ended,
		grant a noproof ends, grant a oldnotice, confirm a form#, grant a preticked form#,
		invalidate a, sale a, lift a, withdraw a, use a, use a form#, request a, nightly#,
		retract#`},

	// A consent's validity period is lifted, and then a consent with a different period is
	// invalidated.
	{"newterms", 5, "customer later", `
		grant a dated ended, grant a ends, grant a starts, grant a preticked form#, sale a, lift a`},

	// An expired consent form is replayed with a new date after a revocation.
	{"oldterms", 6, "customer later", `
		sale a, grant a dated ended, grant a dated form#, lift a, invalidate a`},

	// Two ids are linked, unlinked and linked again.
	{"relink", 5, "consent interest past", `
		link a b, unlink a, unlink b, never a b, withdraw b, grant b, copy# a, restore#`},

	// Three ids are linked in a chain.
	{"three", 5, "interest", `
		link a b, link b c, unlink a, unlink b, never a b, withdraw a, withdraw c, restore#`},

	// Two ids are relinked after one of them was linked to a third id.
	{"reunion", 6, "interest", `
		link a b, link b c, unlink a, unlink b, object a, object c`},

	// Links and unlinks arrive out of order.
	{"latelinks", 4, "consent interest", `
		link a b dated, link a b before#, link b c dated, unlink b dated, unlink b before#,
		unlink a before#, withdraw a dated, withdraw b before#, erase b dated, erase b before#,
		lift b dated, grant a dated`},

	// A consent form is replayed under another id.
	{"replays", 5, "consent doi profile once", `
		link a b, unlink b, grant b confirmed, withdraw b, erase b, object b profiling,
		use b form#, copy# a, retract#`},

	// An undated import row is replayed under another id.
	{"replayedrows", 5, "consent", `
		link a b, unlink b, grant b import, withdraw a, object b, copy# a, undo#`},

	// A person gives more consents than a record can store.
	{"many", 7, "consent doi either vital doi-customer later", `
		grant a confirmed, grant a noproof, grant a dated ended, grant a noproof ends`},

	// A restore processes linked ids in different batches.
	{"apart", 4, "consent interest past apart", `
		link a b, link a b before#, link a b import, link a b c, unlink a, unlink b,
		unlink b before#, withdraw a, withdraw b, withdraw b before#, erase b, grant b,
		retract#, undo#, restore#`},

	// This topic covers the tombstones that remain after a consent form is removed.
	{"tombs", 5, "consent doi", `
		grant a dated import, grant a confirmed, withdraw a, erase a, nightly#, retract#,
		undo#, restore#`},

	// This topic combines a fifth consent, which forces an eviction, with uses and sales.
	{"fifth", 6, "consent doi customer doi-customer either vital once later", `
		grant a, grant a confirmed, grant a confirmed ends, grant a noproof ends, sale a,
		use a`},

	// Three ids are linked in a cycle.
	{"ring", 5, "interest past", `
		link a b, link b c, link a c before#, unlink b, unlink c before#, never b c,
		withdraw c, retract#, restore#`},

	// This topic covers the attributes and events that a restore must preserve.
	{"limits", 4, "consent customer either once contract past", `
		child a, veto a, guardian a, use a, cancel a, contract a dated, request a, grant a,
		grant a dated ended, sale a, link a b, veto b, erase a, retract#, restore#`},

	// An audit invalidates an id's consents, and the id is unlinked much later.
	{"owner", 6, "interest", `
		link a b, withdraw a, invalidate b all, grant b, unlink b, restore#`},

	// This topic covers events with equal timestamps.
	{"ties", 4, "consent doi customer either interest", `
		grant a dated, grant a at#, withdraw a dated, withdraw a at#, object a at#,
		lift a dated, lift a at#, restrict a at#, unrestrict a at#, erase a at#,
		unsuppress a at#, sale a dated, confirm a at# noref`},

	// This topic combines undated consents with blocking events under a linked id.
	{"mixed", 4, "consent doi customer either interest profile", `
		link a b, grant a noref hash confirmed, grant a import confirmed, grant b confirmed,
		object b profiling, suppress b, restrict b, unrestrict a, unsuppress a,
		erase b before#, confirm a noref, sale a, withdraw b offers, lift a, unlink b, copy# a,
		retract#`},

	// Incomplete or time-limited consents are replayed under another id.
	{"shared", 4, "consent doi customer either once strict later", `
		link a b, grant b ends, grant b, grant b oldnotice, grant b noproof, copy# a,
		withdraw b, invalidate b, grant b preticked form#, lift a, sale a, confirm a form#,
		use a form#, use b, unlink b, retract#`},

	// The same consent form is sent with different timestamps.
	{"again", 5, "consent doi once either", `
		grant a dated, grant a dated form#, confirm a form#, withdraw a, withdraw a before#,
		erase a, use a form#, nightly#, retract#`},

	// Sales and contracts are recorded before and after an erasure.
	{"erased", 5, "customer interest contract", `
		sale a, erase a, erase a before#, unsuppress a, contract a dated, cancel a,
		cancel a before#, nightly#, retract#`},

	// A guardian's authorisation or refusal is recorded under a linked id.
	{"guardians", 5, "consent", `
		child b, guardian b, guardian a noref, veto b, veto b before#, grant a, link a b,
		unlink b, nightly#, retract#`},

	// A guardian refuses before or after the person's 18th birthday.
	{"teens", 4, "consent", `
		teen a, teen b, teen c, veto a dated, veto a dated old, veto b dated old,
		veto c dated old, grant a, grant a dated old, link a b c`},

	// This topic covers consents that override a restriction.
	{"restricted", 4, "lax", `
		restrict a, restrict b, unrestrict a, grant a overriding, grant a overriding noref,
		grant a overriding import, link a b, nightly#`},

	// Blocking events arrive after their revocation.
	{"late", 4, "consent doi customer either interest", `
		grant a confirmed, grant a noref hash confirmed, lift a, lift a noref,
		unsuppress a noref, unrestrict a noref, deliver a noref, sale a, withdraw a before#,
		object a before#, suppress a before#, restrict a before#, bounce a before#,
		erase a before#, nightly#`},

	// Revocations without a reference are replayed with a different scope or method, interleaved
	// with opt-outs from the same source.
	{"synced", 4, "interest", `
		lift a noref, lift a noref all, lift a noref offers, lift a noref phone, object a,
		object a synced, withdraw a offers synced`},

	// A sync sends the same revocation, without a reference, to two linked ids.
	{"bothids", 4, "interest past", `
		link a b, lift a noref, unsuppress a noref, unrestrict a noref, object a,
		object a synced, suppress a, restrict a, copy# b`},

	// This topic is like "bothids", but the second id is passed as an alias in the check instead of
	// being linked. The replay still revokes the opt-outs recorded under its own id.
	{"namedids", 4, "interest also", `
		lift a noref, unsuppress a noref, unrestrict a noref, withdraw a, object a, suppress a,
		restrict a, copy# b`},

	// Revocations without a reference are sent to linked ids, interleaved with an opt-out from the
	// same source.
	{"resynced", 5, "interest", `
		link a b, lift a noref, lift b noref, object a, object b synced`},

	// Proof arrives after its consent, or is replayed.
	{"proofs", 4, "consent summaries", `
		grant a, grant a dated noproof, evidence a, evidence a form#, withdraw a, erase a,
		nightly#, retract#`},

	// Proof is replayed under another id.
	{"reproved", 5, "consent", `
		link a b, evidence a, withdraw a, grant b dated noproof, copy# b`},

	// The same link is recorded at every login, and the history keeps only two copies.
	{"logins", 6, "interest", `
		link a b, withdraw b, unlink a before#, retract# login`},

	// This topic covers explicit and assumed sale dates.
	{"saledays", 4, "recent customer summaries", `
		sale a, sale a noref, sale a noref old, sale a noref assumed, erase a, unsuppress a,
		nightly#`},

	// A sync sends sales and contracts without a reference.
	{"syncs", 4, "customer contract past", `
		sale a noref, sale a noref assumed, contract a noref, cancel a, erase a, unsuppress a,
		nightly#, retract#`},

	// A phone number is reassigned to a new owner.
	{"newowner", 5, "consent interest seconds", `
		link a b, withdraw a, withdraw b, invalidate b all, grant b, unlink b`},

	// A phone number with a recorded sale and contract is reassigned.
	{"nextowner", 5, "customer contract seconds", `
		link a b, sale a, contract a, withdraw a offers, invalidate a all, unlink a, nightly#`},

	// A phone number is reassigned with a date-only timestamp, or before a restore.
	{"formerowner", 5, "contract interest seconds", `
		link a b dated old, contract a dated, object a dated, invalidate a all dated,
		unlink a dated, unlink a date, restore#`},

	// A phone number is reassigned twice, before and after a restore.
	{"twice", 6, "interest seconds", `
		link a b, invalidate a all, object a, unlink a, restore#`},

	// A phone number is reassigned after the person's other id was unlinked.
	{"lastid", 5, "interest seconds", `
		link a b, unlink a, unlink a before#, never a b, object b, invalidate b all, unlink b`},

	// This topic is like "lastid", but adds a new link after the invalidation.
	{"nextlink", 6, "interest seconds", `
		link a b, unlink a, object b, invalidate b all, link b c, unlink b`},

	// A phone number is reassigned by an invalidation and an unlink with the same timestamp.
	{"reassignment", 4, "consent customer interest summaries", `
		link a b dated, sale a dated, sale a at#, object a dated, invalidate a all dated,
		invalidate a all at#, unlink a dated, unlink a at#, retract#`},

	// A permission is renamed, removed from the policy, and declared again.
	{"policies", 4, "consent customer either interest renamed", `
		policy, policy lacking, grant a, grant a oldname, sale a, withdraw a,
		withdraw a oldname, object b, lift b, link a b`},

	// Opt-outs are revoked under a permission's former name.
	{"oldnames", 4, "consent lax customer either renamed", `
		policy, grant a, grant a dated noproof, sale a, withdraw a oldname, lift a oldname`},

	// Opt-outs are recorded while their permission is missing from the policy.
	{"removed", 4, "consent interest", `
		policy, policy lacking, grant a, withdraw b, link a b, restore#`},

	// A customer's linked ids have different countries.
	{"countries", 4, "customer abroad past", `
		sale a, germany a, germany b, poland a, poland b, poland a before#, nowhere a,
		link a b, unlink b, nightly#, retract#, restore#`},

	// Countries are recorded before and after an erasure.
	{"moved", 5, "abroad", `
		sale a, germany a, poland a, erase a, unsuppress a, nightly#`},

	// An erased customer returns, under a policy that allows email without consent only to
	// consumers.
	{"returned", 5, "consumers", `
		sale a, germany a, consumer a, erase a, unsuppress a`},

	// This topic covers recorded consent strings and Global Privacy Control.
	{"strings", 4, "tcf later also", `
		grant a string, grant a string dated, grant a string after#, refuse a string dated,
		refuse a string before#, gpc a, gpc b, grant a, withdraw a before#, withdraw b, lift a,
		erase a, retract#`},

	// This topic covers checks that include an alias.
	{"cookies", 4, "consent customer either interest once also", `
		grant a, grant b, sale a, withdraw b, object b, erase b, child b, lift a, lift b,
		use b form#, link b c, withdraw c, copy# a, retract#`},

	// Several dated events are sent in a single write.
	{"writes", 4, "consent doi either interest together", `
		grant a dated, grant a before#, confirm a dated form#, withdraw a dated,
		withdraw b before#, lift a dated, erase a dated, link a b dated, unlink b dated,
		nightly#`},

	// Several events without a timestamp are sent in a single write.
	{"onewrite", 4, "consent doi customer either interest instant", `
		grant a, confirm a form#, sale a, withdraw a, object b, lift a, erase a, unsuppress a,
		link a b, invalidate a all, unlink a`},

	// The replica restarts between two events.
	{"restarts", 4, "consent interest", `
		grant a import, grant a, withdraw b, erase a, link a b, nightly#, retract#, undo#,
		restart, snapshot`},

	// This topic covers history summaries for many kinds of events.
	{"long", 4, "consent doi customer interest once summaries", `
		grant a, grant a before#, confirm a form#, use a form#, sale a, withdraw a, lift a,
		erase a, link a b, copy# b, nightly#, retract#`},

	// A history summary is updated several times.
	{"longer", 6, "consent interest summaries", `
		grant a, withdraw a, nightly#`},

	// Old consents are replayed after their record has been deleted.
	{"forgotten", 4, "consent forgets", `
		grant a dated, grant a before#, withdraw a, wait, again#, nightly#, nightly# stamped,
		nightly# import`},

	// An id with an undated imported consent must not be deleted.
	{"forgottenlists", 4, "consent forgets", `
		grant a import, grant a, refuse a, withdraw a, wait, nightly# import`},

	// This topic covers replays of proof, and of consents that are future-dated or expired.
	{"forgottenforms", 4, "consent forgets", `
		grant a dated ahead, grant a dated ended, grant a dated noproof, grant a dated form#,
		evidence a dated, withdraw a import, wait, again#`},

	// Confirmations are replayed, or reference a consent form that has expired.
	{"forgottenmails", 4, "consent forgets", `
		grant a dated confirmed, grant a dated, confirm a dated form#, adddoi, nightly#`},

	// This topic combines aliases with undated consents recorded before and after forget_after is
	// enabled.
	{"forgottenaliases", 4, "consent forgets latekey racing", `
		grant a import, grant b dated, refuse b, refuse b before#, copy# a, key, wait`},

	// The policy becomes more permissive after a deletion.
	{"forgottenpolicies", 4, "web forgets", `
		refuse a, grant a dated noproof, grant a before#, wait, extend, addbasis, addtcf,
		dropproof, unkey`},

	// The policy renames or adds permissions after a deletion.
	{"forgottennames", 4, "consent forgets", `
		withdraw a, withdraw a purpose, sale b, wait, rename, addchannel, advertise, remove,
		addbasis`},

	// This topic covers restoring a backup taken before a deletion, and a clock that jumps a year
	// ahead.
	{"forgottenbackups", 4, "consent forgets", `
		grant a dated, withdraw b, extend, jump, restore#`},

	// This topic covers TC strings, and opt-outs in the same log entry as a deletion.
	{"forgottenstrings", 4, "tcf forgets oneentry", `
		grant a dated, grant a string, grant a string dated old, refuse b string dated,
		withdraw a, gpc a, wait`},
}
