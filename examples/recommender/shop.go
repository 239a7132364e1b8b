package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"log/slog"
	"net/http"
	"strconv"
	"time"

	"github.com/consentd/consentd/client"
)

// permissions are the permissions that the shop checks, in the order of decision's fields.
var permissions = []string{"recommendations/web", "ad_personalization/web"}

const (
	noticeVersion = 3 // the privacy notice that the shop's form links to
	noAnswer      = "NO_ANSWER"
)

// consentd is the part of *client.Client that the shop uses.
type consentd interface {
	CheckAll(ctx context.Context, q client.Question, permissions ...string) ([]client.Result, error)
	RecordForm(ctx context.Context, f client.Form) error
}

// decision says which uses of a visitor's profile are allowed. The zero value allows none.
type decision struct {
	products, ad bool
	reasons      []string // one per permission
}

// check asks consentd which uses of a visitor's profile are allowed. It fails closed.
func check(ctx context.Context, c consentd, visitor string) decision {
	if visitor == "" {
		return decision{} // anonymous visitor
	}
	results, err := c.CheckAll(ctx, client.Question{Subject: visitor}, permissions...)
	if err != nil {
		return decision{reasons: []string{noAnswer, noAnswer}}
	}
	return decision{
		products: isAllowed(results[0]),
		ad:       isAllowed(results[1]),
		reasons:  []string{reasonOf(results[0]), reasonOf(results[1])},
	}
}

// isAllowed reports whether r is an unconditional ALLOW. The shop can't fulfill obligations, such
// as recording each use, so it treats a result that has any as a denial.
func isAllowed(r client.Result) bool { return r.Err == nil && r.Allowed && r.Obligations == 0 }

func reasonOf(r client.Result) string {
	if r.Err != nil {
		return noAnswer
	}
	return r.Reason.String()
}

func newHandler(c consentd) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		visitor := visitorOf(r)
		began := time.Now()
		allowed := check(r.Context(), c, visitor)
		took := float64(time.Since(began)) / float64(time.Millisecond)
		w.Header().Set("Server-Timing", "consentd;dur="+strconv.FormatFloat(took, 'f', 4, 64))
		send(w, pageFor(visitor, allowed))
	})
	// This page is the same for everybody, so it needs no check.
	mux.HandleFunc("GET /bestsellers", func(w http.ResponseWriter, _ *http.Request) {
		send(w, pageFor("", decision{}))
	})
	mux.HandleFunc("POST /privacy", func(w http.ResponseWriter, r *http.Request) {
		saveAnswer(w, r, c)
	})
	// Prevent other sites from forging a consent (CSRF).
	return http.NewCrossOriginProtection().Handler(mux)
}

// visitorOf returns the logged-in visitor's customer id. A real shop would take it from the
// session, because cookies can be forged.
func visitorOf(r *http.Request) string {
	cookie, err := r.Cookie("visitor")
	if err != nil {
		return ""
	}
	return cookie.Value
}

// saveAnswer records a visitor's answer to "May we choose products and ads for you?".
func saveAnswer(w http.ResponseWriter, r *http.Request, c consentd) {
	visitor, answer := visitorOf(r), r.FormValue("answer")
	switch {
	case visitor == "":
		http.Error(w, "please log in", http.StatusUnauthorized)
		return
	case answer != "yes" && answer != "no":
		http.Error(w, "answer yes or no", http.StatusBadRequest)
		return
	}

	form := client.Form{
		Subject:       visitor,
		Choices:       map[string]bool{},
		SubmittedAt:   time.Now(),
		Method:        "web_form",
		Source:        "privacy page",
		NoticeVersion: noticeVersion,
		Reference:     "forms/" + rand.Text(), // a real shop stores the form under this reference
	}
	for _, permission := range permissions {
		form.Choices[permission] = answer == "yes"
	}

	// RecordForm still records an opt-out if the visitor closes the browser and cancels the
	// request.
	if err := c.RecordForm(r.Context(), form); err != nil {
		slog.Error("answer not saved", "error", err)
		http.Error(w, "your answer isn't saved: please try again", http.StatusServiceUnavailable)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

func send(w http.ResponseWriter, p page) {
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(p); err != nil {
		slog.Debug("a visitor didn't wait for the page", "error", err)
	}
}
