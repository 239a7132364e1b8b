package console

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	oldStops  = "Messages to the old address stop."
	oldGoesOn = "No address is replaced"
	isTaken   = "The new address already has entries"
)

// openWithConsents returns a console with actionsPolicy, under which each id has consented to calls
// and to offers by email.
func openWithConsents(t *testing.T, ids ...string) (*browser, *client.Client) {
	t.Helper()
	c := newClient(t)
	putPolicy(t, c, actionsPolicy)

	consents := grant(48*time.Hour, "newsletter/phone", "offers/email")
	consents.Evidence.NoticeVersion = 3
	for _, id := range ids {
		write(t, c, by(id, consents))
	}
	return open(t, c), c
}

// TestMisspeltNewAddress checks that a person isn't linked to an address with a likely typo.
func TestMisspeltNewAddress(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	path := b.find(anna).path + "/record/move"
	b.post(path, http.StatusBadRequest, url.Values{"address": {"anna@examplenet"}}).
		mustHave(t, "Did you mean anna@example.net?")
	for _, typed := range []string{"anna @example,net", "anna@example.net?subject=stop"} {
		b.post(path, http.StatusOK, url.Values{"address": {typed}}).
			mustHave(t, "<strong>anna@example.net</strong>")
	}
}

// TestNewNumberShowsEveryEvent checks that the preview and the result have each entry that the
// history gets.
func TestNewNumberShowsEveryEvent(t *testing.T) {
	t.Parallel()
	b, c := openWithConsents(t, annaTel)
	preview, recorded := b.say(annaTel, actionMove, url.Values{"address": {"+49 171 7654321"}})

	added := events(t, c, annaTel)[1:]
	if len(added) != 3 {
		t.Fatalf("got %d new events, want a link, an invalidation and an unlink", len(added))
	}
	history := b.find(annaTel)
	for _, page := range []reply{preview, recorded} {
		page.mustHave(t, oldStops, "The number was given up")
		page.mustLack(t, "found to be invalid", isTaken)

		_, list, _ := strings.Cut(page.text, oldStops)
		list, _, _ = strings.Cut(list, "</ul>")
		entries := strings.Split(list, "<li>")[1:]
		if len(entries) != len(added) {
			t.Errorf("page %s lists %d entries, want %d", page.path, len(entries), len(added))
		}
		for _, entry := range entries {
			text, _, _ := strings.Cut(entry, " <span")
			history.mustHave(t, text)
		}
	}

	if got := allowed(t, c, annaTel); strings.Contains(got, "newsletter/phone") {
		t.Errorf("allowed(old number) = %q, want no calls", got)
	}
}

func TestNewAddressOfAnotherKindReplacesNothing(t *testing.T) {
	t.Parallel()
	for old, address := range map[string]string{anna: annaTel, annaTel: anna, "K-4471": anna} {
		b, c := openWithConsents(t, old)
		before := allowed(t, c, old)

		preview, recorded := b.say(old, actionMove, url.Values{"address": {address}})
		for _, page := range []reply{preview, recorded} {
			page.mustHave(t, oldGoesOn, "find the old address or number")
			page.mustLack(t, oldStops)
		}
		if got := allowed(t, c, old); got != before {
			t.Errorf("allowed(%s) after linking %s = %q, want %q", old, address, got, before)
		}
	}
}

func TestMovingBack(t *testing.T) {
	t.Parallel()
	b, c := openWithConsents(t, anna, newAnna)
	b.say(anna, actionMove, url.Values{"address": {newAnna}})

	from, to := newAnna, anna
	for move := range 3 {
		preview, result := b.say(from, actionMove, url.Values{"address": {to}})
		preview.mustHave(t, "<li>"+to+": ", "The address or number was given up.")
		preview.mustLack(t, isTaken, "as undeliverable")
		result.mustLack(t, "needs its own consents")
		b.mustRefuseLetter(result)

		isOldAllowed := strings.Contains(allowed(t, c, from), "offers/email")
		isNewAllowed := strings.Contains(allowed(t, c, to), "offers/email")
		if isOldAllowed || !isNewAllowed {
			t.Errorf("move %d: email to the old and the new address is allowed = %t, %t, want "+
				"false, true", move, isOldAllowed, isNewAllowed)
		}
		from, to = to, from
	}
}

// TestMovingBackKeepsOptOut checks that only the bounce ends.
func TestMovingBackKeepsOptOut(t *testing.T) {
	t.Parallel()
	b, c := openWithConsents(t, anna)
	b.say(anna, actionMove, url.Values{"address": {newAnna}})
	b.say(newAnna, actionWithdraw, url.Values{"scope": {"offers/email"}})
	b.say(newAnna, actionMove, url.Values{"address": {anna}})

	if got := allowed(t, c, anna); strings.Contains(got, "offers/email") {
		t.Errorf("allowed(%s) = %q, want no offers/email", anna, got)
	}
}

func TestAnotherCustomersAddressNeedsAnAnswer(t *testing.T) {
	t.Parallel()
	const bo = "bo@example.org"
	b, c := openWithConsents(t, anna, bo)
	path := b.find(anna).path + "/record/move"

	preview := b.post(path, http.StatusOK, url.Values{"address": {bo}})
	preview.mustHave(t, isTaken)
	b.get(preview.links("See its entries")[0], http.StatusOK).
		mustHave(t, "<h1>"+bo+"</h1>")

	b.post(path, http.StatusBadRequest, preview.fields()).mustHave(t, isTaken)
	for _, e := range events(t, c, bo) {
		if e.GetEvent().GetKind() == consentv1.EventKind_EVENT_KIND_LINKED {
			t.Error("the ids are linked without an answer, want no link")
		}
	}
}
