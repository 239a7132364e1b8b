package console

import (
	"cmp"
	"context"
	"html"
	"io"
	"log/slog"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server"
	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/transport"
)

const testPolicy = `
purposes:
  newsletter:
    title: {en: Newsletter, de: Newsletter}
    direct_marketing: true
    bases: [consent]
    channels: {email: {}, post: {}}
`

// newClient starts a new server with testPolicy and returns a client for it.
func newClient(tb testing.TB) *client.Client {
	tb.Helper()
	return dial(tb, newServer(tb, nil))
}

func dial(tb testing.TB, address string, o ...client.Option) *client.Client {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), time.Minute) // Dial's default is 5s
	defer cancel()
	c, err := client.Dial(ctx, address, append([]client.Option{
		client.WithTimeout(time.Minute), client.WithLogger(slog.New(slog.DiscardHandler)),
	}, o...)...)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(c.Close)
	return c
}

// onlyProcess wraps a replica that has no peers or sidecars, so writes take effect everywhere
// immediately. A real replica can't assume that, and makes the caller wait for the staleness bound.
type onlyProcess struct{ *cluster.Node }

func (onlyProcess) EverywhereWithin() time.Duration { return time.Nanosecond }

// newServer starts an in-memory server with testPolicy and returns its address. The callers file
// may be nil.
func newServer(tb testing.TB, known *callers.File) string {
	tb.Helper()
	quiet := slog.New(slog.DiscardHandler)
	node, err := cluster.Open(tb.Context(), cluster.Options{
		InMemory: true, Logger: quiet, MaxStaleness: time.Minute, // tolerate a busy machine
	})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { node.Close() })
	testwait.For(tb, "the replica to be ready", func() bool { return node.Ready() == nil })
	s, err := server.New(server.Options{
		State: node, Records: onlyProcess{node}, Policies: node, Cluster: node, Watching: node,
		Ready: node.Ready, Logger: quiet, Callers: known,
	})
	if err != nil {
		tb.Fatal(err)
	}
	address := "unix://" + testnet.SocketPath(tb)
	listener, err := transport.Listen(tb.Context(), address, transport.ListenOptions{})
	if err != nil {
		tb.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- s.Serve(listener) }()
	tb.Cleanup(func() {
		s.Drain(context.Background())
		<-served
	})
	_, _, err = node.PutPolicy(tb.Context(), backend.PolicyPut{
		Tenant: "default", RequestID: backend.RequestID(uuid.NewV7()),
		Document: []byte(testPolicy),
	})
	if err != nil {
		tb.Fatal(err)
	}
	return address
}

// browser is an HTTP client with a cookie jar that talks to a test console.
type browser struct {
	*http.Client
	t       testing.TB
	console *Console
	address string // the console's base URL
}

// newConsole serves a console, and returns a browser without a session.
func newConsole(tb testing.TB, o Options) *browser {
	tb.Helper()
	b := &browser{t: tb}
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		b.console.ServeHTTP(w, r)
	}))
	o.AnswerTimeout = cmp.Or(o.AnswerTimeout, time.Minute) // tolerate a busy machine
	o.Hosts, o.Logger = []string{s.Listener.Addr().String()}, slog.New(slog.DiscardHandler)
	var err error
	if b.console, err = New(o); err != nil {
		tb.Fatal(err)
	}
	s.Start()
	tb.Cleanup(b.console.Close)
	tb.Cleanup(s.Close)
	jar, _ := cookiejar.New(nil)
	// Closing any test server interrupts the requests of the default transport.
	b.Client, b.address = &http.Client{Jar: jar, Transport: s.Client().Transport}, s.URL
	return b
}

// open returns a browser with an active session on a console that uses client c.
func open(tb testing.TB, c *client.Client) *browser {
	tb.Helper()
	b := newConsole(tb, Options{Client: c})
	b.openLink()
	return b
}

func (b *browser) openLink() {
	b.t.Helper()
	link, err := url.Parse(b.console.Link())
	if err != nil {
		b.t.Fatal(err)
	}
	b.get(link.RequestURI(), http.StatusOK)
}

// expireSession ends the console's sessions as their idle timeout does.
func (b *browser) expireSession() {
	for id := range b.console.sessions.open {
		b.console.sessions.lapse(id)
	}
}

// reply is an HTTP response and its final path after redirects.
type reply struct {
	path, text string
	header     http.Header
}

func (b *browser) do(r *http.Request, status int) reply {
	b.t.Helper()
	response, err := b.Do(r)
	if err != nil {
		b.t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	if response.StatusCode != status && status != 0 {
		b.t.Fatalf("%s %s = status %d, want %d:\n%s",
			r.Method, r.URL.Path, response.StatusCode, status, text)
	}
	return reply{response.Request.URL.Path, string(text), response.Header}
}

func (b *browser) get(path string, status int) reply {
	b.t.Helper()
	r, err := http.NewRequestWithContext(b.t.Context(), http.MethodGet, b.address+path, nil)
	if err != nil {
		b.t.Fatal(err)
	}
	return b.do(r, status)
}

// post submits a form as a same-origin request.
func (b *browser) post(path string, status int, fields url.Values) reply {
	b.t.Helper()
	return b.do(b.form(path, "same-origin", fields), status)
}

func (b *browser) form(path, site string, fields url.Values) *http.Request {
	b.t.Helper()
	r, err := http.NewRequestWithContext(b.t.Context(), http.MethodPost, b.address+path,
		strings.NewReader(fields.Encode()))
	if err != nil {
		b.t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if site != "" {
		r.Header.Set("Sec-Fetch-Site", site)
	}
	return r
}

// hidden matches a hidden field of a form.
var hidden = regexp.MustCompile(`<input type="hidden" name="([^"]+)" value="([^"]*)">`)

// fields returns the hidden form fields in the page's <main> element.
func (p reply) fields() url.Values {
	fields := url.Values{}
	_, main, _ := strings.Cut(p.text, "<main")
	main, _, _ = strings.Cut(main, "</main>")
	for _, match := range hidden.FindAllStringSubmatch(main, -1) {
		fields.Add(match[1], html.UnescapeString(match[2]))
	}
	return fields
}

func (p reply) mustHave(tb testing.TB, texts ...string) {
	tb.Helper()
	for _, text := range texts {
		if !strings.Contains(p.text, text) {
			tb.Errorf("page %s doesn't contain %q:\n%s", p.path, text, p.text)
		}
	}
}

func (p reply) mustLack(tb testing.TB, texts ...string) {
	tb.Helper()
	for _, text := range texts {
		if strings.Contains(p.text, text) {
			tb.Errorf("page %s contains %q:\n%s", p.path, text, p.text)
		}
	}
}

func write(t *testing.T, c *client.Client, events ...*consentv1.Event) {
	t.Helper()
	if _, err := c.Write(t.Context(), &consentv1.WriteEventsRequest{Events: events}); err != nil {
		t.Fatal(err)
	}
}
