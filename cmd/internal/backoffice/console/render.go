package console

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"errors"
	"fmt"
	"html/template"
	"io"
	"mime"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"golang.org/x/text/language"
	"golang.org/x/text/message"
	"golang.org/x/text/number"
	"google.golang.org/protobuf/types/known/durationpb"
)

//go:embed assets pages
var files embed.FS

// languages are the languages of the pages. The first is the default.
var languages = []language.Tag{language.English, language.German}

var languageMatcher = language.NewMatcher(languages)

// templates contains the parsed pages, indexed like languages.
var templates = []*template.Template{parsePages(0), parsePages(1)}

// icons are the paths of SVG icons.
var icons = map[string]template.HTML{
	"yes":  `<path d="M4 12.5l5 5L20 6.5"/>`,
	"no":   `<path d="M6 6l12 12M18 6L6 18"/>`,
	"warn": `<path d="M12 3.5L2.5 20h19zM12 10v4.5M12 17.2v.1"/>`,
	"down": `<path d="M12 4v11M7 10.5l5 5 5-5M5 20h14"/>`,
	"open": `<path d="M6 9.5l6 6 6-6"/>`,
}

func parsePages(index int) *template.Template {
	threeDigits := func(n float64) string {
		return message.NewPrinter(languages[index]).Sprint(number.Decimal(n, number.Precision(3)))
	}
	return template.Must(template.New("").Funcs(template.FuncMap{
		"t":         func(english, german string) string { return []string{english, german}[index] },
		"isContact": func(id string) bool { return kindsOf(id) != nil },

		"say":   func(p phrase) string { return p[index] },
		"asset": assetPath,
		"icon": func(name string) template.HTML {
			return `<svg class="icon" viewBox="0 0 24 24" aria-hidden="true">` + icons[name] + `</svg>`
		},
		"count": func(n any) string { return message.NewPrinter(languages[index]).Sprint(n) },
		"kind":  func(name string) string { return cmp.Or(people.EventName(name)[index], name) },

		"number":    threeDigits,
		"gigabytes": func(bytes int64) string { return threeDigits(float64(bytes)/1e9) + " GB" },
		"milliseconds": func(d *durationpb.Duration) string {
			return threeDigits(milliseconds(d)) + " ms"
		},
	}).ParseFS(files, "pages/*.html"))
}

// assetPath returns an asset's URL, with a content hash so that browsers can cache it indefinitely.
func assetPath(name string) (string, error) {
	text, err := files.ReadFile("assets/" + name)
	sum := sha256.Sum256(text)
	return "/assets/" + hex.EncodeToString(sum[:8]) + "-" + name, err
}

func serveAsset(w http.ResponseWriter, r *http.Request) {
	_, name, _ := strings.Cut(r.PathValue("name"), "-")
	if current, err := assetPath(name); err != nil || current != r.URL.Path {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Cache-Control", "public, max-age=31536000, immutable")
	http.ServeFileFS(w, r, files, path.Join("assets", name))
}

// page is a request handler. A returned error is rendered as an error page.
type page func(*request) error

// request wraps an HTTP request with its session and UI language.
type request struct {
	*http.Request
	console  *Console
	w        http.ResponseWriter
	session  *session // nil before sign-in
	who      person   // the person whom the page is about, if any
	typed    string   // the search input, if it differs from the id
	wrong    string   // the invalid form field
	language int      // index into languages
}

func (c *Console) serve(p page) http.HandlerFunc {
	return func(w http.ResponseWriter, httpRequest *http.Request) {
		path := httpRequest.URL.Path
		isAboutRows := path == "/lists" && httpRequest.Method == http.MethodPost
		if !isAboutRows && !strings.HasPrefix(path, "/lists/") { // list pages have no timeout
			ctx, cancel := context.WithTimeout(httpRequest.Context(), c.o.AnswerTimeout)
			defer cancel()
			httpRequest = httpRequest.WithContext(ctx)
		}
		r := &request{Request: httpRequest, console: c, w: w}
		_, r.language = language.MatchStrings(languageMatcher, r.cookie("language"),
			r.Header.Get("Accept-Language"))
		// Auto-refreshing pages don't keep an unattended session open.
		isClick := r.Header.Get("Sec-Fetch-Dest") != "empty"
		r.session = c.sessions.find(r.cookie(r.sessionCookie()), isClick)
		if err := p(r); err != nil {
			r.fail(err)
		}
	}
}

func (r *request) cookie(name string) string {
	if cookie, err := r.Cookie(name); err == nil {
		return cookie.Value
	}
	return ""
}

// section returns the first segment of the request's path, such as "people".
func (r *request) section() string {
	name, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	return name
}

// tag returns the request's language tag, such as "en".
func (r *request) tag() string { return languages[r.language].String() }

// frame is the template data for the layout shared by all pages.
type frame struct {
	Title, Lang, Theme, Zone string
	Section                  string // first part of the path, such as "people"
	Path                     string // return path after a settings change
	SignedIn, ByToken        bool
	Caller                   string // name of the signed-in caller, if known
	IsForm                   bool   // the page is the response to a POST
	Data                     any
	session                  *session
}

// Titled returns a frame with a title, for the templates.
func (f frame) Titled(title string) frame {
	f.Title = title
	return f
}

// May reports whether the user is authorized for a page or form. name is a key of neededRoles.
func (f frame) May(name string) bool { return f.session != nil && f.session.may(name) }

// render writes a page.
func (r *request) render(status int, name string, data any) error {
	f := frame{
		Lang:     r.tag(),
		Theme:    r.cookie("theme"),
		Zone:     r.console.o.Zone.String(),
		Section:  r.section(),
		Path:     "/",
		SignedIn: r.session != nil,
		ByToken:  r.console.o.SignIn != nil,
		IsForm:   r.Method == http.MethodPost,
		Data:     data,
		session:  r.session,
	}
	if r.session != nil {
		f.Caller = r.session.name
	}

	// A change of language reloads the page. For the response to a form, it reopens the form.
	keepsDrafts := f.Section == "people" || f.Section == "policy"
	switch {
	case !f.IsForm:
		f.Path = r.URL.RequestURI()
	case keepsDrafts && r.session != nil && len(r.PostForm) > 0:
		f.Path = r.keepDraft(r.session.work, "last-"+f.Section, r.who.ID)
	}

	var text bytes.Buffer
	if err := templates[r.language].ExecuteTemplate(&text, name, f); err != nil {
		return fmt.Errorf("page %s: %w", name, err)
	}
	// Drain the request body, even for a rejected upload. Browsers don't show the response until
	// they have sent the whole request.
	io.Copy(io.Discard, r.Body) //nolint:errcheck // the browser may have disconnected
	r.w.Header().Set("Content-Type", "text/html; charset=utf-8")
	r.w.WriteHeader(status)
	r.send(&text)
	return nil
}

// download buffers a file in full, and then sends it.
func (r *request) download(name, kind string, write func(io.Writer) error) error {
	var text bytes.Buffer
	if err := write(&text); err != nil {
		return err
	}
	r.w.Header().Set("Content-Type", kind)
	r.w.Header().Set("Content-Disposition",
		mime.FormatMediaType("attachment", map[string]string{"filename": name}))
	r.send(&text)
	return nil
}

// send writes the response body.
func (r *request) send(text io.Reader) {
	if _, err := io.Copy(r.w, text); err != nil {
		r.console.o.Logger.Debug("browser disconnected", "error", err)
	}
}

func (r *request) redirect(to string) error {
	http.Redirect(r.w, r.Request, to, http.StatusSeeOther)
	return nil
}

// errNotFound is returned for an unknown URL, such as one from an earlier session.
var errNotFound = errors.New("no such page")

// phrase is a localized string, indexed like languages.
type phrase [2]string

// say returns a phrase in the user's language.
func (r *request) say(p phrase) string { return p[r.language] }

// mistakeError is a localized form validation error.
type mistakeError phrase

func (e *mistakeError) Error() string { return e[0] }

// failure is the template data for an error page.
type failure struct {
	Kind    string // selects the message in the template
	Detail  string // the error message; server errors are in English
	Person  string // the person's id, encrypted for URLs; empty if there is none
	Path    string // URL of the page that failed
	Servers string // the addresses that the console dials
	IsKept  bool   // the failed page is the preview of a saved draft
	IsFull  bool   // the cluster records only blocking events
	// IsWrite is set if the request would have recorded something. Other pages, such as a result
	// or its letter, must not claim that nothing was recorded.
	IsWrite bool
	// IsInDoubt is set if an earlier submission of the draft may have been recorded.
	IsInDoubt bool
	// Again holds the fields of the form that failed, so that the page can offer a retry. The retry
	// is idempotent.
	Again url.Values
	// Missing lists the roles that the page needs, if the console knows them.
	Missing missingRolesError
}

// failures maps errors to a kind and an HTTP status. The first match wins, and the order matters,
// because ErrOutcomeUnknown also wraps the last attempt's error. Unmatched errors are shown as an
// unavailable server.
var failures = []struct {
	kind   string
	status int
	errs   []error
}{
	{"expired", http.StatusConflict, []error{consent.ErrRequestExpired}},
	{"doubt", http.StatusBadGateway, []error{consent.ErrOutcomeUnknown}},
	{"missing", http.StatusNotFound, []error{errNotFound}},
	{"denied", http.StatusForbidden, []error{client.ErrPermissionDenied}},
	{"signed out", http.StatusForbidden, []error{client.ErrUnauthenticated, client.ErrClosed}},
	{"invalid", http.StatusBadRequest, []error{client.ErrInvalid, client.ErrUnknownPermission}},
	{"policy", http.StatusNotFound, []error{consent.ErrUnknownTenant, consent.ErrUnknownVersion}},
	{"no callers", http.StatusForbidden, []error{ErrNoCallers}},
	{"old server", http.StatusNotImplemented, []error{apierrors.ErrOldServer}},
}

// kindUnavailable is the error kind for an unavailable server.
const kindUnavailable = "silent"

// failureOf returns the HTTP status and the kind of an error. The kind is empty for nil.
func failureOf(err error) (status int, kind string) {
	if err == nil {
		return http.StatusOK, ""
	}
	if errors.As(err, new(*mistakeError)) {
		return http.StatusBadRequest, "mistake"
	}
	for _, f := range failures {
		if slices.ContainsFunc(f.errs, func(cause error) bool { return errors.Is(err, cause) }) {
			return f.status, f.kind
		}
	}
	return http.StatusServiceUnavailable, kindUnavailable
}

// fail renders an error page, and logs unexpected errors. This can't leak a person's id, because
// consentd's errors never contain one.
func (r *request) fail(err error) {
	status, kind := failureOf(err)
	isLookup := r.section() == "people" && r.PathValue("action") == ""
	page := failure{
		Kind:      kind,
		Detail:    err.Error(),
		Person:    r.PathValue("person"),
		Path:      r.URL.RequestURI(),
		Servers:   cmp.Or(r.console.o.Servers, "consentd"),
		IsKept:    r.URL.Query().Has("preview"),
		IsFull:    errors.Is(err, consent.ErrStorageFull),
		IsWrite:   r.Method == http.MethodPost && !isLookup && r.section() != "sign-in",
		IsInDoubt: r.PostForm.Get("late") == "doubt",
	}
	page.Missing, _ = errors.AsType[missingRolesError](err)
	if mistake, found := errors.AsType[*mistakeError](err); found {
		page.Detail = mistake[r.language]
	}
	// Offer to resubmit only forms about a person. Other forms may contain a token or a file.
	if page.Person != "" {
		page.Again = r.PostForm
	}
	if kind == kindUnavailable {
		r.console.o.Logger.Warn("request failed", "route", r.Pattern, "error", err)
	}
	if err := r.render(status, "failure", page); err != nil {
		r.console.o.Logger.Error("failed to render a page", "route", r.Pattern, "error", err)
		http.Error(r.w, "This page can't be shown.", http.StatusInternalServerError)
	}
}
