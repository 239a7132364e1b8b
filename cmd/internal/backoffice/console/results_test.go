package console

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// erase submits the erasure form.
func (b *browser) erase(id string) reply {
	b.t.Helper()
	path := b.find(id).path + "/record/erase"
	fields := b.get(path, http.StatusOK).fields()
	fields.Set("again", id)
	return b.post(path, http.StatusOK, fields)
}

// failing returns a client whose calls fail while fails returns true for their request.
func failing(t *testing.T, address string, fails func(request any) bool) *client.Client {
	t.Helper()
	return dial(t, address, client.WithDialOptions(grpc.WithChainUnaryInterceptor(func(
		ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
		call grpc.UnaryInvoker, options ...grpc.CallOption,
	) error {
		if fails(request) {
			return status.Error(codes.Unknown, "the connection broke")
		}
		return call(ctx, method, request, reply, conn, options...)
	})))
}

// TestErasureAfterOutage lets the lookups fail that precede and follow the write.
func TestErasureAfterOutage(t *testing.T) {
	t.Parallel()
	var isDown atomic.Bool
	c := failing(t, newServer(t, nil), func(request any) bool {
		_, isLookup := request.(*consentv1.ListEventsRequest)
		return isLookup && isDown.Load()
	})
	putPolicy(t, c, testPolicy+"    keep_proof_for: 3y\n")
	write(t, c, grant(time.Hour, "newsletter/email"))

	b := open(t, c)
	path := b.find(anna).path + "/record/erase"
	fields := b.get(path, http.StatusOK).fields()
	fields.Set("again", anna)

	isDown.Store(true)
	result := b.post(path, http.StatusOK, fields)
	result.mustRead(t, "The person is erased", "there is no letter yet")
	result.mustLack(t, offersLetter)

	isDown.Store(false)
	b.get(result.path, http.StatusOK).mustRead(t, "everything that isn't kept", "proofs of consent")
	b.post(result.path, http.StatusOK, nil).mustRead(t, "What we keep", "proofs of consent")
}

func TestLastErasureCoversAllIDs(t *testing.T) {
	t.Parallel()
	ids := []string{anna, annaTel, "K-1001"}
	b, c := openWithConsents(t, ids...)
	write(t, c, annaLinked(ids[1:]...))

	for i, id := range ids {
		result := b.erase(id)
		letter := b.post(result.path, http.StatusOK, nil)
		if i < len(ids)-1 {
			result.mustRead(t, "may still have data")
			letter.mustRead(t, "doesn't cover your other addresses")
			continue
		}
		result.mustRead(t, "All linked ids of this person are erased")
		letter.mustRead(t, "was erased, too, apart from")
		letter.mustLack(t, "Name them", "name them")
	}
}

func TestOptOutBeforeConsentOfLinkedID(t *testing.T) {
	t.Parallel()
	const overrides = "A later consent overrides this opt-out"
	day := func(ago time.Duration) string { return time.Now().UTC().Add(-ago).Format(time.DateOnly) }

	for at, isOverridden := range map[string]bool{
		day(4 * testDay): true, day(testDay): false, "": false,
	} {
		b, c := openWithConsents(t, annaTel)
		write(t, c, annaLinked(annaTel))

		preview, result := b.say(anna, actionWithdraw,
			url.Values{"scope": {"newsletter/phone"}, "at": {at}})
		if got := strings.Contains(allowed(t, c, annaTel), "phone"); got != isOverridden {
			t.Fatalf("calls are allowed after an opt-out of %q = %t, want %t", at, got, isOverridden)
		}

		for _, page := range []reply{preview, result} {
			if isOverridden {
				page.mustRead(t, overrides, "by phone, under another id")
			} else {
				page.mustLack(t, "later consent", "stays allowed")
			}
		}
		if isOverridden {
			b.mustRefuseLetter(result)
		} else {
			result.mustHave(t, offersLetter)
		}
	}
}

const contractPolicy = testPolicy + `  orders:
    {title: Orders, direct_marketing: false, bases: [contract], necessary_for_contract: true,
    channels: {email: {}}}
`

func contractOf(id string) *consentv1.Event {
	e := by(id, eventOf(consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET))
	e.Attributes = &consentv1.Attributes{ContractActive: new(true)}
	return e
}

func TestOptOutFromContractOfLinkedID(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	putPolicy(t, c, contractPolicy)
	write(t, c, annaLinked("K-1001"), contractOf("K-1001"))

	b := open(t, c)
	preview, result := b.say(anna, actionWithdraw, url.Values{"scope": {"orders/email"}})
	for _, page := range []reply{preview, result} {
		page.mustRead(t, "The opt-out doesn't stop this", "Orders by e-mail, under another id")
	}
	b.mustRefuseLetter(result)
}

func TestMoveNamesWhatReachesNeitherAddress(t *testing.T) {
	t.Parallel()
	for _, hasContract := range []bool{false, true} {
		c := newClient(t)
		putPolicy(t, c, contractPolicy)
		write(t, c, contractOf(anna))
		if hasContract {
			write(t, c, contractOf(newAnna))
		}

		preview, result := open(t, c).say(anna, actionMove, url.Values{"address": {newAnna}})
		for _, page := range []reply{preview, result} {
			if hasContract {
				page.mustLack(t, "neither address")
			} else {
				page.mustRead(t, "This then goes to neither address Orders by e-mail.")
			}
		}
	}
}

// TestNextOwnerOfNumber checks that the opt-outs of a number's two owners stay apart.
func TestNextOwnerOfNumber(t *testing.T) {
	t.Parallel()
	const newTel = "+491717654321"
	b, c := openWithConsents(t, anna, annaTel)
	write(t, c, annaLinked(annaTel),
		by(annaTel, eventOf(consentv1.EventKind_EVENT_KIND_WITHDRAWN, "newsletter/post")))

	b.say(annaTel, actionMove, url.Values{"address": {newTel}})
	if got := allowed(t, c, annaTel); strings.Contains(got, "phone") {
		t.Errorf("allowed(old number) = %q, want no calls", got)
	}
	b.say(annaTel, "object", url.Values{"kind": {"all"}})
	b.find(newTel).mustLack(t, "Newsletter by phone</th><td role=\"cell\"><span class=\"answer no")
	if got, want := allowed(t, c, anna), "newsletter/phone offers/email"; got != want {
		t.Errorf("allowed(address) after the next owner's opt-out = %q, want %q", got, want)
	}

	// The new number has the customer's earlier opt-out, and is linked with her address.
	b.find(newTel).mustRead(t, "Newsletter by post Denied Opted out.")
	b.say(newTel, "object", url.Values{"kind": {"all"}})
	if got := allowed(t, c, anna); got != "" {
		t.Errorf("allowed(address) after an opt-out under the new number = %q, want nothing", got)
	}
}

// TestOptOutDuringMove records an opt-out under the old number after the preview, and again after
// an attempt whose second step has failed.
func TestOptOutDuringMove(t *testing.T) {
	t.Parallel()
	for _, failsOnce := range []bool{false, true} {
		var isDown atomic.Bool
		c := failing(t, newServer(t, nil), func(request any) bool {
			sent, _ := request.(*consentv1.WriteEventsRequest)
			return isDown.Load() && slices.ContainsFunc(sent.GetEvents(), isUnlink)
		})
		write(t, c, grant(time.Hour, "newsletter/email"), annaLinked(annaTel))

		b := open(t, c)
		path := b.find(annaTel).path + "/record/move"
		form := b.post(path, http.StatusOK, url.Values{"address": {"+491717654321"}}).fields()
		if failsOnce {
			isDown.Store(true)
			b.post(path, http.StatusBadGateway, form).mustLack(t, "Nothing was recorded")
			isDown.Store(false)
		}

		stop := by(annaTel, useFromNow(t, "newsletter/email"))
		stop.Kind, stop.OccurredAt = consentv1.EventKind_EVENT_KIND_WITHDRAWN, nil
		write(t, c, stop)
		b.post(path, http.StatusOK, form).mustHave(t, "The new address is recorded")
		if isAllowed(t, c, "newsletter/email") {
			t.Errorf("the move has undone the opt-out (after a failed attempt: %t)", failsOnce)
		}
	}
}

// TestCorrectingMistypedNumber follows the advice of the pages. The right number must end up linked
// with the person, and the mistyped number's owner must keep his own opt-out.
func TestCorrectingMistypedNumber(t *testing.T) {
	t.Parallel()
	const typo, right = "+491717654312", "+491717654321"
	b, c := openWithConsents(t, anna, annaTel)
	write(t, c, annaLinked(annaTel), by(typo, eventOf(consentv1.EventKind_EVENT_KIND_OBJECTED)))
	b.say(annaTel, actionMove, url.Values{"address": {typo}})

	preview, result := b.say(annaTel, actionMove, url.Values{"address": {right}})
	for _, page := range []reply{preview, result} {
		page.mustRead(t, "A new number was recorded before", "mark its link as wrong")
	}
	link := events(t, c, typo)[1]
	b.say(typo, actionCorrect, url.Values{
		"event":  {fmt.Sprint(link.GetRevision(), "/", link.GetPosition())},
		"reason": {"typo"}, "author": {"desk"},
	})

	b.find(typo).mustRead(t, "Newsletter by phone Denied Objected")
	if got := allowed(t, c, anna); !strings.Contains(got, "offers/email") {
		t.Errorf("allowed(address) after the correction = %q, want offers/email", got)
	}
	b.say(anna, "object", url.Values{"kind": {"all"}})
	b.find(right).mustRead(t, "Newsletter by phone Denied Opted out.")
}

// TestSecondMoveAfterOptOut checks that the form doesn't guess whose opt-out a given-up number has.
func TestSecondMoveAfterOptOut(t *testing.T) {
	t.Parallel()
	b, _ := openWithConsents(t, annaTel)
	b.say(annaTel, actionMove, url.Values{"address": {"+491717654312"}})
	b.say(annaTel, "object", url.Values{"kind": {"all"}})

	path := b.find(annaTel).path + "/record/move"
	b.post(path, http.StatusBadRequest, url.Values{"address": {"+491717654321"}}).
		mustRead(t, "may be a next owner's")
}

// TestOldNumberGetsItsOptOutsBack moves back to a number over one or two others.
func TestOldNumberGetsItsOptOutsBack(t *testing.T) {
	t.Parallel()
	for _, way := range [][]string{
		{annaTel, "+491717654321", annaTel}, {annaTel, "+491717654321", "+491717654322", annaTel},
	} {
		b, c := openWithConsents(t, anna)
		write(t, c, annaLinked(annaTel),
			by(annaTel, eventOf(consentv1.EventKind_EVENT_KIND_RESTRICTED)))
		for i, next := range way[1:] {
			b.say(way[i], actionMove, url.Values{"address": {next}})
		}

		b.find(annaTel).mustRead(t, "Newsletter by phone Denied Processing is restricted.")
		b.find(anna).mustRead(t, "Offers by e-mail Denied Processing is restricted.")
	}
}

// TestOldNumberGetsNoMessages checks that a move records a bounce only if a basis needs it.
func TestOldNumberGetsNoMessages(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	putPolicy(t, c, actionsPolicy+`  surveys:
    {direct_marketing: false, bases: [legitimate_interest], assessment: a,
    notice_at_collection: true, channels: {sms: {}}}
`)
	b := open(t, c)
	b.say(annaTel, actionMove, url.Values{"address": {"+491717654321"}})

	nextOwner := by(annaTel, grant(0, "newsletter/phone"))
	nextOwner.OccurredAt, nextOwner.Evidence.NoticeVersion = useFromNow(t, "").GetOccurredAt(), 3
	write(t, c, nextOwner)
	b.find(annaTel).mustRead(t, "Surveys by text message Denied", "Newsletter by phone Allowed")
}

// TestMoveReassignsNumber checks that the next owner inherits no opt-out with the number.
func TestMoveReassignsNumber(t *testing.T) {
	t.Parallel()
	b, c := openWithConsents(t, anna)
	write(t, c, by(annaTel, eventOf(consentv1.EventKind_EVENT_KIND_OBJECTED)))
	b.say(annaTel, actionMove, url.Values{"address": {"+491717654321"}})

	link := annaLinked(annaTel)
	link.OccurredAt = useFromNow(t, "").GetOccurredAt()
	write(t, c, link)
	if got := allowed(t, c, anna); !strings.Contains(got, "offers/email") {
		t.Errorf("allowed(next owner) = %q, want offers/email", got)
	}
	b.find("+491717654321").mustRead(t, "Objected to marketing.")
}

func TestMovingBackToOldNumber(t *testing.T) {
	t.Parallel()
	const newTel = "+491717654321"
	b, c := openWithConsents(t, anna, annaTel)
	write(t, c, annaLinked(annaTel))
	b.say(annaTel, actionMove, url.Values{"address": {newTel}})

	// The number may have had another owner since.
	preview, _ := b.say(newTel, actionMove, url.Values{"address": {annaTel}})
	preview.mustHave(t, isTaken)

	b.say(newTel, "object", url.Values{"kind": {"all"}})
	if got := allowed(t, c, anna); got == "" {
		t.Error("allowed(address) after an opt-out under the number given up = nothing, want more")
	}
	b.say(annaTel, "object", url.Values{"kind": {"all"}})
	if got := allowed(t, c, anna); got != "" {
		t.Errorf("allowed(address) after an opt-out under the current number = %q, want nothing", got)
	}
}

func TestResultShowsStoredProof(t *testing.T) {
	t.Parallel()
	b, _ := openWithConsents(t, anna)
	_, result := b.say(anna, "object", url.Values{"kind": {"all"}, "proof": {"mail of " + anna}})

	for _, document := range []reply{result, b.post(result.path, http.StatusOK, nil)} {
		document.mustRead(t, "proof: mail of ***")
		document.mustLack(t, "mail of "+anna)
	}
}

// TestBadValueReturnsToItsField submits forms with one bad value. The form must come back with that
// field marked, and with the other values.
func TestBadValueReturnsToItsField(t *testing.T) {
	t.Parallel()
	b, c := openWithConsents(t, anna)
	person := b.find(anna).path
	const kept = "tickets/4471"
	valid := url.Values{
		"scope": {"newsletter/email"}, "kind": {"all"}, "proof": {kept}, "source": {kept},
		"method": {"METHOD_EMAIL"}, "notice": {"3"}, "birth": {"13"},
	}

	for _, tt := range []struct{ action, field, value string }{
		{actionWithdraw, "at", "0027-01-04"},
		{"object", "at", "1970-01-04"},
		{"restrict", "at", "0202-01-04"},
		{"child", "at", "0027-01-04"},
		{actionAgain, "at", "0027-01-04"},
		{actionAgain, "notice", "three"},
		{actionAgain, "source", "mail of " + anna},
		{actionAgain, "proof", "mail of " + anna},
		{actionConfirm, "proof", "mail of " + anna},
		{"fact", "sale", "0027-01-04"},
		{actionMove, "address", "e2.neu@gmx"},
		{actionMove, "address", "neu@"},
		{actionMove, "address", "cara@gmx.d"},
		{actionMove, "address", "@example.org"},
	} {
		fields := url.Values{}
		for name := range valid {
			fields.Set(name, valid.Get(name))
		}
		fields.Set(tt.field, tt.value)

		form := b.post(person+"/record/"+tt.action, 0, fields)
		marked := regexp.MustCompile(`<input [^>]*name="` + tt.field + `"[^>]* aria-invalid[^>]*>`)
		if !strings.Contains(marked.FindString(form.text), `value="`+tt.value+`"`) {
			t.Errorf("%s with %s = %q doesn't mark that field:\n%s",
				tt.action, tt.field, tt.value, form.prose())
		}
		if tt.action != actionMove && tt.action != actionConfirm {
			form.mustHave(t, `value="`+kept+`"`)
		}
	}

	if n := len(events(t, c, anna)); n != 1 {
		t.Errorf("got %d events, want only the consent", n)
	}
}

func TestLostRoleShowsNobody(t *testing.T) {
	t.Parallel()
	var isLost atomic.Bool
	loseRead := grpc.WithChainUnaryInterceptor(func(
		ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
		call grpc.UnaryInvoker, options ...grpc.CallOption,
	) error {
		err := call(ctx, method, request, reply, conn, options...)
		if caller, found := reply.(*consentv1.GetCallerResponse); found && isLost.Load() {
			caller.Roles = []string{"record"}
		}
		return err
	})
	b := open(t, dial(t, newServer(t, nil), client.WithDialOptions(loseRead)))
	_, result := b.say(anna, "object", url.Values{"kind": {"all"}})

	isLost.Store(true)
	for _, path := range []string{"/people", result.path} {
		b.get(path, http.StatusForbidden).mustLack(t, anna)
	}
}

func TestPagesDuringOutage(t *testing.T) {
	t.Parallel()
	var isDown atomic.Bool
	address := newServer(t, nil)
	fails := func(any) bool { return isDown.Load() }

	b := open(t, failing(t, address, fails))
	path := b.find(anna).path + "/record/withdraw"
	b.get(path, http.StatusOK).mustLack(t, "choices are missing")
	c := failing(t, address, fails)
	visitor := newConsole(t, Options{
		SignIn: func(context.Context, string) (*client.Client, error) { return c, nil },
	})

	isDown.Store(true)
	b.get(path, http.StatusOK).mustRead(t, "choices are missing, because consentd can't be reached")
	signIn := visitor.post("/sign-in", http.StatusServiceUnavailable, url.Values{"token": {"t"}})
	signIn.mustRead(t, "The console can't reach")
	signIn.mustLack(t, "Nothing was recorded")
}

func TestNumberStoredWithAnotherSeparator(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, by("0174 5556667", grant(time.Hour, "newsletter/email")))
	b := newConsole(t, Options{Client: c, Country: "DE"})
	b.openLink()

	for _, typed := range []string{"0174/5556667", "0174-5556667"} {
		b.find(typed).mustRead(t, "0174 5556667")
	}
}
