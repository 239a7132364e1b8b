package gateway

import (
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/checkcore"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/grpc/status"
)

// ForwardAuthPath is the endpoint for the authorization subrequests of reverse proxies: nginx's
// auth_request, Traefik's ForwardAuth, Caddy's forward_auth and Envoy's ext_authz.
const ForwardAuthPath = "/v1/forward-auth"

// checkMethod is the RPC that serves forward-auth requests.
const checkMethod = consentv1.PermissionService_Check_FullMethodName

// Headers exchanged by proxies, consentd and applications. They share a prefix, so that a single
// proxy rule can strip them from visitors' requests.
const (
	SubjectHeader = "Consent-Subject" // from a proxy: the visitor's id
	AllowedHeader = "Consent-Allowed" // the allowed permissions, or empty
	ReasonHeader  = "Consent-Reason"  // one reason per permission, or a single error reason
)

// Reasons for rejecting a visitor id without a lookup.
const (
	subjectMissing  = "SUBJECT_MISSING"
	subjectRepeated = "SUBJECT_REPEATED"
	subjectEncoded  = "SUBJECT_ENCODED"
	subjectInvalid  = "SUBJECT_INVALID"
)

// forwardAuth is the check that a proxy's configuration encodes in the URL.
type forwardAuth struct {
	tenant      string
	permissions []string
	cookie      string // name of the id cookie; empty to use SubjectHeader
	enforce     bool   // respond to a denial with 403
}

// serveForwardAuth reports the decisions in response headers. A denial returns 200, so that the
// page is still served without the denied purpose, or 403 if the "enforce" parameter is set. It
// never returns a 5xx, because some proxies fail open on those. An invalid query is always an
// error, since the mistake may be in "enforce" itself.
//
// Proxies forward the visitor's headers, so a foreign Origin is accepted here. The Host check still
// applies, and Cross-Origin-Resource-Policy keeps other sites from learning the status.
func (g *Gateway) serveForwardAuth(w http.ResponseWriter, r *http.Request) {
	asked, err := readForwardAuth(r.URL.RawQuery)
	if err != nil {
		g.services.CountRejected(r.Context(), checkMethod, err)
		writeError(w, err)
		return
	}
	allowed, reasons := g.askForVisitor(r, asked)

	header := w.Header()
	header.Set(AllowedHeader, strings.Join(allowed, ","))
	header.Set(ReasonHeader, strings.Join(reasons, ","))
	header.Set("Cross-Origin-Resource-Policy", "same-origin")
	if asked.enforce && len(allowed) < len(asked.permissions) {
		w.WriteHeader(http.StatusForbidden)
	}
}

// readForwardAuth parses the query parameters set by the proxy configuration. Parsing stops at the
// "path" parameter, because Envoy appends the visitor's path and query there.
func readForwardAuth(query string) (*forwardAuth, error) {
	query, _, _ = strings.Cut(query, "&path=")
	values, err := url.ParseQuery(query)
	if err != nil {
		return nil, rpcerror.Invalid("URL", "invalid parameters: expected a query such as "+
			"?permission=newsletter/email&cookie=visitor")
	}

	asked := &forwardAuth{
		tenant:      values.Get("tenant"),
		permissions: values["permission"],
		cookie:      values.Get("cookie"),
		enforce:     values.Get("enforce") == "true",
	}
	for name, given := range values {
		isRepeated := name != "permission" && len(given) > 1
		switch {
		case !slices.Contains([]string{"tenant", "permission", "cookie", "enforce"}, name):
			return nil, rpcerror.Invalid("URL", "unknown parameter: use permission, cookie, "+
				"tenant, enforce, and path as the last one")
		case isRepeated || slices.Contains(given, ""):
			return nil, rpcerror.Invalid(name, "must appear exactly once in the URL, with a value")
		case name == "enforce" && !asked.enforce:
			return nil, rpcerror.Invalid(name, "must be true or omitted")
		}
	}

	if n := len(asked.permissions); n == 0 || n > checkcore.MaxPermissions {
		return nil, rpcerror.Invalid("permissions", "expected 1 to %d, got %d",
			checkcore.MaxPermissions, n)
	}
	return asked, nil
}

// askForVisitor returns the allowed permissions, and a reason for every permission. On error, it
// allows nothing, and returns only the error's reason.
func (g *Gateway) askForVisitor(r *http.Request, asked *forwardAuth) (allowed, reasons []string) {
	subject, fault := visitorID(r, asked.cookie)
	if fault != "" {
		g.services.CountRejectedVisitor(fault)
		return nil, []string{fault}
	}

	question := &consentv1.CheckRequest{
		Tenant:      asked.tenant,
		Subject:     subject,
		Permissions: asked.permissions,
	}
	if slices.Contains(r.Header.Values("Sec-Gpc"), "1") {
		question.Signals = &consentv1.Signals{Gpc: true}
	}
	results, err := g.checkWithRefusals(r, question)
	if err != nil {
		return nil, []string{rpcerror.Reason(rpcerror.Status(err))}
	}

	// Each result holds either a decision or an error status, such as for an unknown permission.
	for _, result := range results {
		reason := rpcerror.Reason(status.FromProto(result.GetStatus()))
		if answer := result.GetAnswer(); answer != nil {
			reason = strings.TrimPrefix(answer.GetReason().String(), "REASON_")
		}
		reasons = append(reasons, reason)

		if isAllowed(result) {
			allowed = append(allowed, result.GetPermission())
		}
	}
	return allowed, reasons
}

// checkWithRefusals answers a question, and applies the refusals in the request's TC strings. A
// check would also take a consent from its string, and its answer doesn't show that. So the first
// check has no string, and the following checks can only turn its results into denials.
func (g *Gateway) checkWithRefusals(
	r *http.Request, question *consentv1.CheckRequest,
) ([]*consentv1.CheckResult, error) {
	reply, err := g.check(r, question)
	if err != nil {
		return nil, err
	}
	results := reply.GetResults()

	for _, tcString := range tcStrings(r) {
		if !slices.ContainsFunc(results, isAllowed) {
			break
		}

		question.Signals = &consentv1.Signals{TcString: tcString}
		reply, err := g.check(r, question)
		if err != nil {
			return nil, err
		}
		for i, result := range reply.GetResults() {
			if isAllowed(results[i]) && !isAllowed(result) {
				results[i] = result
			}
		}
	}
	return results, nil
}

func isAllowed(result *consentv1.CheckResult) bool {
	return result.GetAnswer().GetDecision() == consentv1.Decision_DECISION_ALLOW
}

const (
	// maxTCStrings limits the checks for one request. A browser sends the cookie once for each
	// domain and path that has set it.
	maxTCStrings = 4
	// unreadableTCString denies the permissions that a TC string could have refused.
	unreadableTCString = "unreadable"
)

// tcStrings returns the distinct TC strings in a request's cookies.
func tcStrings(r *http.Request) []string {
	var found []string
	// The TCF leaves the storage to the CMP. These are the usual names.
	values := append(cookieValues(r, "euconsent-v2"), cookieValues(r, "eupubconsent-v2")...)
	for _, value := range values {
		// A cookie's value may be quoted, and a check accepts only UTF-8.
		value = strings.ToValidUTF8(strings.Trim(value, `"`), "?")
		if value == "" || slices.Contains(found, value) {
			continue
		}

		if len(found) == maxTCStrings {
			return []string{unreadableTCString}
		}
		found = append(found, value)
	}
	return found
}

// check calls Check on behalf of an HTTP request.
func (g *Gateway) check(
	r *http.Request, question *consentv1.CheckRequest,
) (*consentv1.CheckResponse, error) {
	if !g.guard.knowsHost(r) {
		g.services.CountRejected(r.Context(), checkMethod, errForeignHost)
		return nil, errForeignHost
	}
	ctx, cancel, err := g.callContext(r)
	if err != nil {
		g.services.CountRejected(r.Context(), checkMethod, err)
		return nil, err
	}
	defer cancel()

	answer, err := g.callUnary(ctx, checkMethod,
		func(into any) error { return transcode(question, into) })
	if err != nil {
		return nil, err
	}

	reply := new(consentv1.CheckResponse)
	return reply, transcode(answer, reply)
}

// encodedID matches ids that were encoded for a cookie or header. Such an id has no record, so the
// person's opt-out would be missed.
var encodedID = regexp.MustCompile(`%[0-9A-Fa-f]{2}|["\\]|=\?`)

// visitorID returns the id in a request, or the reason why it is missing, invalid or ambiguous. A
// value with commas may be several merged headers.
func visitorID(r *http.Request, cookie string) (id, fault string) {
	values := r.Header.Values(SubjectHeader)
	if cookie != "" {
		values = cookieValues(r, cookie)
	}

	id = strings.Join(values, ",")
	switch {
	case strings.Trim(id, ", ") == "":
		return "", subjectMissing
	case strings.Contains(id, ","):
		return "", subjectRepeated
	case encodedID.MatchString(id):
		return "", subjectEncoded
	}

	if _, fault := consent.CheckableSubject(id, true); fault != "" {
		return "", subjectInvalid
	}
	return id, ""
}

// cookieValues returns each value of a cookie. http.Request.Cookies would leave out values with
// invalid characters, which the application may still accept.
func cookieValues(r *http.Request, name string) []string {
	var values []string
	for pair := range strings.SplitSeq(strings.Join(r.Header["Cookie"], ";"), ";") {
		if key, value, _ := strings.Cut(pair, "="); strings.TrimSpace(key) == name {
			values = append(values, strings.TrimSpace(value))
		}
	}
	return values
}
