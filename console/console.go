// Package console serves web pages that say what people may be contacted for and why, and that
// record what they say. It uses the Go SDK like any other application.
package console

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/client"
)

// Options configure a Console.
type Options struct {
	// Hosts are the hosts by which browsers reach the console, with the port, such as
	// "127.0.0.1:7440". Requests for any other host are refused.
	Hosts []string
	// Client acts for whoever opens the console's link. If it is nil, everybody signs in.
	Client *client.Client
	// SignIn returns a client that acts for the caller with a token. The console closes it.
	SignIn func(ctx context.Context, token string) (*client.Client, error)
	Tenant string         // empty for the server's default tenant
	Zone   *time.Location // of all times in pages and forms; nil means UTC
	Logger *slog.Logger   // nil for slog.Default()
	// Country is that of phone numbers without a calling code, such as DE. Without it, pages ask.
	Country string
	// Announce, if not nil, gets each new link to the console once the one before was opened.
	Announce func(link string)
	// CommandFlags lead commands to the same servers, such as "--addr n1:7433". Pages show them.
	CommandFlags string
	// AnswerTimeout is after which time a page says that consentd doesn't answer. The default is 3 s.
	// A write goes on all the same.
	AnswerTimeout time.Duration
}

// Console is an http.Handler with the pages. Close it after use.
type Console struct {
	o        Options
	secret   atomic.Pointer[string] // of the link; unused if everybody signs in
	sessions sessions
	tries    tries
	checks   listChecks
	imports  sync.WaitGroup
	history  loadHistory
	policies sync.Map // of *consent.Policy by etag
	clock    serverClock
	handler  http.Handler
	// hasCallers is true once the server has refused an unknown token.
	hasCallers atomic.Bool
	closed     context.Context // done after Close
	close      context.CancelFunc
}

// New returns a console. It asks consentd nothing before a page is opened.
func New(o Options) (*Console, error) {
	switch {
	case len(o.Hosts) == 0:
		return nil, errors.New("Options.Hosts is empty: name the host and port of the console")
	case (o.Client == nil) == (o.SignIn == nil):
		return nil, errors.New("set either Options.Client or Options.SignIn")
	}
	o.Zone, o.Logger = cmp.Or(o.Zone, time.UTC), cmp.Or(o.Logger, slog.Default())
	o.AnswerTimeout = cmp.Or(o.AnswerTimeout, 3*time.Second)
	c := &Console{o: o}
	c.secret.Store(new(rand.Text()))
	c.closed, c.close = context.WithCancel(context.Background())
	c.handler = c.guard(c.routes())
	return c, nil
}

// Link returns the address that opens the console: with a secret, or the page to sign in.
func (c *Console) Link() string {
	link := url.URL{Scheme: "http", Host: c.o.Hosts[0], Path: "/open"}
	if c.o.SignIn != nil {
		link.Scheme, link.Path = "https", "/"
		return link.String()
	}
	link.RawQuery = url.Values{"secret": {*c.secret.Load()}}.Encode()
	return link.String()
}

// ServeHTTP implements http.Handler.
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) { c.handler.ServeHTTP(w, r) }

// Close ends all sessions and imports, and logs their numbers. Options.Client stays open.
func (c *Console) Close() {
	c.sessions.endAll()
	c.close()
	c.imports.Wait()
}

func (c *Console) routes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /assets/{name}", serveAsset)
	mux.HandleFunc("GET /open", c.serve(openLink))
	mux.HandleFunc("GET /sign-in", c.serve(showSignIn))
	mux.HandleFunc("POST /sign-in", c.serve(signIn))
	mux.HandleFunc("POST /settings", c.serve(changeSettings))
	for pattern, serve := range map[string]page{
		"GET /{$}":    func(r *request) error { return r.redirect(r.session.start()) },
		"GET /people": showSearch,

		"GET /lists":                 func(r *request) error { return r.showLists(http.StatusOK, "") },
		"POST /lists":                uploadList,
		"GET /lists/{check}":         aboutList(showList),
		"POST /lists/{check}":        aboutList(answerList),
		"GET /lists/{check}/running": aboutList(showRunningList),
		"POST /lists/{check}/stop":   aboutList(stopList),
		"GET /lists/{check}/{file}":  aboutList(downloadList),

		"GET /lists/{check}/import":            aboutList(previewList),
		"POST /lists/{check}/import":           aboutList(recordList),
		"GET /lists/{check}/refusals":          aboutList(previewList),
		"POST /lists/{check}/refusals":         aboutList(recordList),
		"GET /lists/{check}/recorded/{number}": aboutList(showRecordedList),
		"GET /lists/imports":                   showImports,
		"GET /lists/undo":                      showImports,
		"POST /lists/undo":                     undoImport,

		"POST /people":                                    findPerson,
		"GET /people/{person}":                            aboutPerson(showPerson),
		"GET /people/{person}/past":                       aboutPerson(showPast),
		"GET /people/{person}/export":                     aboutPerson(exportPerson),
		"GET /people/{person}/letter":                     aboutPerson(showLetter),
		"POST /people/{person}/letter":                    aboutPerson(sendCopy),
		"GET /people/{person}/allowed/{permission}/{at}":  aboutPerson(showReport),
		"POST /people/{person}/allowed/{permission}/{at}": aboutPerson(sendReport),
		"GET /people/{person}/record/{action}":            aboutPerson(showForm),
		"POST /people/{person}/record/{action}":           aboutPerson(submitForm),
		"GET /people/{person}/recorded/{request}":         aboutPerson(showOutcome),
		"POST /people/{person}/recorded/{request}":        aboutPerson(sendConfirmation),

		"GET /policy":                showPolicy,
		"GET /policy/compare":        comparePolicies,
		"GET /policy/try":            tryPolicy,
		"POST /policy/try":           tryPolicy,
		"GET /policy/{version}":      showPolicy,
		"GET /policy/{version}/yaml": downloadPolicy,
		"GET /cluster":               showCluster,
		"POST /sign-out":             signOut,
		"/":                          func(*request) error { return errNotFound },
	} {
		mux.HandleFunc(pattern, c.serve(signedIn(serve)))
	}
	return mux
}

const maxForm = 64 << 10 // bytes

// guard refuses requests that other sites may have caused, and sets the headers of all replies.
func (c *Console) guard(next http.Handler) http.Handler {
	next = http.NewCrossOriginProtection().Handler(next)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		header := w.Header()
		header.Set("Content-Security-Policy", "default-src 'none'; style-src 'self'; "+
			"script-src 'self'; connect-src 'self'; img-src 'self'; form-action 'self'; "+
			"base-uri 'none'; frame-ancestors 'none'")
		header.Set("Referrer-Policy", "no-referrer")
		header.Set("X-Content-Type-Options", "nosniff")
		header.Set("Cross-Origin-Opener-Policy", "same-origin")
		header.Set("Cache-Control", "no-store")

		if !slices.Contains(c.o.Hosts, r.Host) {
			// Any name can be made to resolve to this address, and would count as the same origin.
			http.Error(w, "This console has another address: open the one that it was started with.",
				http.StatusMisdirectedRequest)
			return
		}

		isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
		if !isRead && r.Header.Get("Sec-Fetch-Site") == "" && r.Header.Get("Origin") == "" {
			// CrossOriginProtection lets such requests pass: no browser of today sends them.
			http.Error(w, "The browser doesn't say which page has sent this form: use a newer one.",
				http.StatusForbidden)
			return
		}

		size := int64(maxForm)
		if r.Method == http.MethodPost && r.URL.Path == "/lists" {
			size = 8 * maxUpload // what is above maxUpload is read and dropped
		}
		if r.URL.Path == "/policy/try" {
			size = 4 << 20 // a policy of 1 MiB, escaped
		}
		r.Body = http.MaxBytesReader(w, r.Body, size)
		next.ServeHTTP(w, r)
	})
}
