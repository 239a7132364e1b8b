package console

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// outage simulates a network failure that affects write requests.
type outage struct {
	down    atomic.Bool
	forAll  bool          // dry runs fail too
	arrives bool          // writes reach the server, but responses are lost
	code    codes.Code    // Unavailable is retried, Unknown isn't
	failed  chan struct{} // non-blocking signal after each failure
}

func (o *outage) dial(t *testing.T, address string, options ...client.Option) *client.Client {
	t.Helper()
	return dial(t, address, append(options, client.WithDialOptions(grpc.WithChainUnaryInterceptor(
		func(
			ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
			call grpc.UnaryInvoker, options ...grpc.CallOption,
		) error {
			write, isWrite := request.(*consentv1.WriteEventsRequest)
			if !isWrite || write.GetValidateOnly() && !o.forAll || !o.down.Load() {
				return call(ctx, method, request, reply, conn, options...)
			}
			if o.arrives {
				if err := call(ctx, method, request, reply, conn, options...); err != nil {
					return err
				}
			}
			select {
			case o.failed <- struct{}{}:
			default:
			}
			return status.Error(o.code, "the network is down")
		})))...)
}

// events returns a person's recorded events, oldest first.
func events(t *testing.T, c *client.Client, id string) []*consentv1.RecordedEvent {
	t.Helper()
	held, err := consentv1.NewRecordServiceClient(c.Conn()).ListEvents(t.Context(),
		&consentv1.ListEventsRequest{Subject: id, Consistency: current()})
	if err != nil {
		t.Fatal(err)
	}
	return held.GetEvents()
}

// callTime is a generous upper bound on the error of the console's server time estimate, which can
// be off by the duration of one RPC.
const callTime = time.Second

// TestRetryKeepsOriginalTime checks that an opt-out retried after an outage keeps the timestamp of
// its first submission.
func TestRetryKeepsOriginalTime(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for _, tt := range []struct {
		name, action string
		fields       url.Values
		arrives      bool
	}{
		{"a withdrawal", "withdraw", url.Values{"scope": {"newsletter/email"}}, false},
		{
			"a withdrawal of today", "withdraw", url.Values{
				"scope": {"newsletter/email"}, "at": {time.Now().UTC().Format(time.DateOnly)},
			}, false,
		},
		{"an objection", "object", url.Values{"kind": {"marketing"}}, false},
		{"a new address", "move", url.Values{"address": {newAnna}}, false},
		{"a write without a reply", "withdraw", url.Values{"scope": {"newsletter/email"}}, true},
		{"a new address without a reply", "move", url.Values{"address": {newAnna}}, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			address := newServer(t, nil)
			c, network := dial(t, address), &outage{arrives: tt.arrives, code: codes.Unknown}
			write(t, c, grant(time.Hour, "newsletter/email"))
			b := open(t, network.dial(t, address))
			path := b.find(anna).path + "/record/" + tt.action
			form := b.post(path, http.StatusOK, tt.fields).fields()
			network.down.Store(true)
			sent := time.Now()
			for range 2 {
				failed := b.do(b.form(path, "same-origin", form), 0)
				failed.mustHave(t, "Send again")
				form = failed.fields()
			}
			after := time.Now().Add(callTime)
			testwait.For(t, "the clock to advance", func() bool { return time.Now().After(after) })
			network.down.Store(false)
			b.post(path, http.StatusOK, form).mustHave(t, "recorded</h1>")
			list := events(t, c, anna)
			want := 2 // the consent and the opt-out
			if tt.action == actionMove {
				want++ // the link
			}
			if len(list) != want {
				t.Errorf("got %d events, want %d", len(list), want)
			}
			for _, e := range list[1:] {
				at := e.GetEvent().GetOccurredAt().AsTime()
				if e.GetEvent().GetKind() != consentv1.EventKind_EVENT_KIND_LINKED && at.After(after) {
					t.Errorf("%s is timestamped %s after the first submission, want the "+
						"original time", e.GetEvent().GetKind(), at.Sub(sent))
				}
			}
			if isAllowed(t, c, "newsletter/email") {
				t.Error("isAllowed(newsletter/email) after the retry = true, want false")
			}
		})
	}
}

// TestOutageBeforePreview checks that an opt-out keeps its original timestamp even if the outage
// starts before the preview.
func TestOutageBeforePreview(t *testing.T) {
	t.Parallel()
	address, network := newServer(t, nil), &outage{forAll: true, code: codes.Unknown}
	c := dial(t, address)
	write(t, c, grant(time.Hour, "newsletter/email"))
	b := open(t, network.dial(t, address))
	path := b.find(anna).path + "/record/withdraw"
	fields := url.Values{"scope": {"newsletter/email"}}
	b.post(path, http.StatusOK, fields) // lets the console learn the server's time
	network.down.Store(true)
	var preview string
	b.CheckRedirect = func(r *http.Request, _ []*http.Request) error {
		preview = r.URL.RequestURI()
		return nil
	}
	b.post(path, http.StatusServiceUnavailable, fields).
		mustHave(t, "can&#39;t reach", "Nothing is recorded yet. The form is kept")
	after := time.Now().Add(callTime)
	testwait.For(t, "the clock to advance", func() bool { return time.Now().After(after) })
	network.down.Store(false)
	b.post(path, http.StatusOK, b.get(preview, http.StatusOK).fields()).
		mustHave(t, "The withdrawal is recorded")
	if at := events(t, c, anna)[1].GetEvent().GetOccurredAt().AsTime(); at.After(after) {
		t.Errorf("withdrawal time = %s, want no later than %s", at, after)
	}
}

// TestLostReplyAndExpiredSession resends an opt-out whose reply was lost, after the session has
// expired. No page may claim that the opt-out isn't recorded.
func TestLostReplyAndExpiredSession(t *testing.T) {
	t.Parallel()
	address := newServer(t, nil)
	c, network := dial(t, address), &outage{arrives: true, code: codes.Unknown}
	write(t, c, grant(time.Hour, "newsletter/email"))
	b := open(t, network.dial(t, address))
	path := b.find(anna).path + "/record/withdraw"
	form := b.post(path, http.StatusOK, url.Values{"scope": {"newsletter/email"}}).fields()

	network.down.Store(true)
	failed := b.post(path, http.StatusBadGateway, form)
	network.down.Store(false)

	b.expireSession()
	closed := b.post(path, http.StatusForbidden, failed.fields())
	closed.mustHave(t, "Your last click recorded nothing", "The form is kept")

	b.openLink()
	_, back, _ := strings.Cut(closed.text, `class="button first" href="`)
	back, _, _ = strings.Cut(back, `"`)
	preview := b.get(back, http.StatusOK)
	preview.mustHave(t, "It isn&#39;t known whether this was recorded")
	preview.mustLack(t, "Nothing is recorded yet")

	b.post(path, http.StatusOK, preview.fields()).mustHave(t, "The withdrawal is recorded")
	if n := countEvents(t, c); n != 2 {
		t.Errorf("got %d events, want 2 (the consent and one withdrawal)", n)
	}
}

// TestPreviewAfterLostReply returns to a preview while the server is still down.
func TestPreviewAfterLostReply(t *testing.T) {
	t.Parallel()
	address := newServer(t, nil)
	network := &outage{arrives: true, forAll: true, code: codes.Unknown}
	write(t, dial(t, address), grant(time.Hour, "newsletter/email"))
	b := open(t, network.dial(t, address))
	path := b.find(anna).path + "/record/withdraw"
	form := b.post(path, http.StatusOK, url.Values{"scope": {"newsletter/email"}}).fields()

	network.down.Store(true)
	b.post(path, http.StatusBadGateway, form)
	page := b.get(path+"?preview="+form.Get("request_id"), http.StatusServiceUnavailable)
	page.mustHave(t, "It isn&#39;t known whether this was recorded")
	page.mustLack(t, "Nothing is recorded yet")
}

// TestServerClock checks that the estimated server time is never earlier than a timestamp that a
// server has reported. Otherwise, a consent with that timestamp could override a later opt-out.
func TestServerClock(t *testing.T) {
	t.Parallel()
	var c serverClock
	if !c.now().IsZero() {
		t.Error("now() before the first update is non-zero, want the zero time")
	}
	ahead := time.Now().Add(time.Hour)
	for _, stamp := range []time.Time{ahead, time.Now()} {
		c.update(timestamppb.New(stamp), time.Now())
		if now := c.now(); now.Before(ahead.Truncate(0)) {
			t.Errorf("now() = %s, want at least %s", now, ahead)
		}
	}
}

// TestSilentServer checks that the console reports an unresponsive server after AnswerTimeout, long
// before the client's own timeout.
func TestSilentServer(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("unix", testnet.SocketPath(t)) // never accepts connections
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	b := newConsole(t, Options{
		Client: dial(t, "unix://"+listener.Addr().String(), client.WithoutWaiting(),
			client.WithTimeout(24*time.Hour)),
		AnswerTimeout: 50 * time.Millisecond,
		Servers:       "n1:7433",
	})
	b.openLink()

	// Other replicas may work, so the pages say nothing about the cluster.
	for _, page := range []reply{
		b.get("/policy", http.StatusServiceUnavailable),
		b.post("/people", http.StatusServiceUnavailable, url.Values{"subject": {anna}}),
	} {
		page.mustHave(t, "The console can&#39;t reach n1:7433")
		page.mustLack(t, "consentd doesn&#39;t answer", "contact anybody")
	}
}

// TestSlowWrite checks that a write completes in the background after the browser cancels its
// request.
func TestSlowWrite(t *testing.T) {
	t.Parallel()
	address := newServer(t, nil)
	network := &outage{code: codes.Unavailable, failed: make(chan struct{}, 1)}
	c := dial(t, address)
	write(t, c, grant(time.Hour, "newsletter/email"))
	b := open(t, network.dial(t, address))
	path := b.find(anna).path + "/record/withdraw"
	form := b.post(path, http.StatusOK, url.Values{"scope": {"*"}}).fields()
	network.down.Store(true)
	const isUnclear = "isn&#39;t known whether"
	impatient, leave := context.WithCancel(t.Context())
	go func() { <-network.failed; leave() }()
	sent := b.form(path, "same-origin", form).WithContext(impatient)
	for _, cookie := range b.Jar.Cookies(sent.URL) {
		sent.AddCookie(cookie)
	}
	page := httptest.NewRecorder()
	b.console.ServeHTTP(page, sent)
	if page.Code != http.StatusBadGateway {
		t.Errorf("status of the canceled request = %d, want %d", page.Code, http.StatusBadGateway)
	}
	reply{path: path, text: page.Body.String()}.mustHave(t, isUnclear, "Send again")
	b.get(path+"?preview="+form.Get("request_id"), http.StatusOK).mustHave(t, isUnclear) // Back button
	network.down.Store(false)
	testwait.For(t, "the withdrawal", func() bool { return !isAllowed(t, c, "newsletter/email") })
	b.post(path, http.StatusOK, form).mustHave(t, "The withdrawal is recorded")
	if n := countEvents(t, c); n != 2 {
		t.Errorf("got %d events, want 2 (the consent and one withdrawal)", n)
	}
}

// TestOldPreview checks that confirming an expired preview shows a new preview instead of recording
// the event.
func TestOldPreview(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	write(t, c, grant(time.Hour, "newsletter/email"))
	b := open(t, c)
	path := b.find(anna).path + "/record/again"
	form := b.post(path, http.StatusOK, url.Values{
		"scope": {"newsletter/post"}, "proof": {"tickets/4471"}, "method": {"METHOD_PHONE"},
		"source": {"hotline"}, "notice": {"3"},
	}).fields()
	old := uuid.MustParse(form.Get("request_id"))
	old[0]-- // backdate the UUIDv7 timestamp
	form.Set("request_id", old.String())
	fresh := b.post(path, http.StatusOK, form)
	fresh.mustHave(t, "open for too long", "Gave consent", "tickets/4471", "Record it")
	if isAllowed(t, c, "newsletter/post") || strings.Contains(fresh.text, old.String()) {
		t.Error("expired form was recorded or its request ID was reused, want a fresh preview")
	}
	b.post(path, http.StatusOK, fresh.fields()).mustHave(t, "The consent is recorded")
	if !isAllowed(t, c, "newsletter/post") {
		t.Error("isAllowed(newsletter/post) after confirming the fresh preview = false, want true")
	}
}

// TestUnusableProofOfAConsent checks that the form asks for another proof, and lifts nothing.
func TestUnusableProofOfAConsent(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	ended := grant(time.Hour, "newsletter/email")
	write(t, c, ended)
	write(t, c, eventOf(consentv1.EventKind_EVENT_KIND_OBJECTED))
	b := open(t, c)
	path := b.find(anna).path + "/record/again"

	for proof, want := range map[string]string{
		ended.GetEvidence().GetReference(): "belongs to an earlier consent",
		"inbox/" + anna:                    "must not contain the person",
	} {
		b.post(path, http.StatusBadRequest, url.Values{
			"scope": {"newsletter/email"}, "proof": {proof}, "method": {"METHOD_PHONE"},
			"source": {"hotline"}, "notice": {"3"},
		}).mustHave(t, want)
	}
	if n := countEvents(t, c); n != 2 {
		t.Errorf("got %d events, want 2 (the consent and the objection)", n)
	}
}

// TestResultSaysWhenItIsEverywhere covers a staleness bound that a page can wait for, and a longer
// one.
func TestResultSaysWhenItIsEverywhere(t *testing.T) {
	t.Parallel()
	for within, want := range map[time.Duration]string{
		50 * time.Millisecond: "It is in effect everywhere.",
		time.Hour:             "It usually takes effect at once, and everywhere within 3",
	} {
		setBound := grpc.WithChainUnaryInterceptor(func(
			ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
			call grpc.UnaryInvoker, options ...grpc.CallOption,
		) error {
			err := call(ctx, method, request, reply, conn, options...)
			written, _ := reply.(*consentv1.WriteEventsResponse)
			if written.GetEverywhereWithin() != nil {
				written.EverywhereWithin = durationpb.New(within)
			}
			return err
		})
		c := dial(t, newServer(t, nil), client.WithDialOptions(setBound))
		write(t, c, grant(time.Hour, "newsletter/email"))

		b := open(t, c)
		path := b.find(anna).path + "/record/withdraw"
		form := b.post(path, http.StatusOK, url.Values{"scope": {"*"}}).fields()
		b.post(path, http.StatusOK, form).mustHave(t, "The withdrawal is recorded", want)
	}
}
