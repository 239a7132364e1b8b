// Package clients_test plays the replies in cases.json, also of broken and old servers, to the
// clients in other languages and to the Go SDK, and compares the results.
package clients_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/consent"
)

// testCase is a call, the replies to it, and the right result. Fields that aren't here are
// arguments of the call, or for the runners of the languages:
//
//   - "options": further options of the client, by their names in Python
//   - "times": how often it is asked, with "pause" seconds after each time, and after each subject
//     that a segment yields
//   - "copies": how often a segment has its "subjects"
//   - "withdraw_during": the client withdraws ben's consent after the first subject of a segment
//   - "counts_without_id": the result of a segment or filter has the number of subjects without
//     an id
//   - "of": the call whose failures "unanswered" counts (default: "allowed")
//   - "form": the arguments of record_form that differ from reference "forms/1", source "settings",
//     method "web_form" and submitted_at "2026-01-10T09:00:00Z"
//   - "fork": another process goes on after each call
type testCase struct {
	exchange
	Name string `json:"name"`
	// Call is a method's name in Python, or "unanswered" for the number of failed checks. Without
	// it, all methods that check permissions make the same check.
	Call     string          `json:"call"`
	Subject  json.RawMessage `json:"subject"` // "anna" by default
	Question json.RawMessage `json:"question"`
	Kind     string          `json:"kind"`
	Timeout  float64         `json:"timeout"`
	Token    bool            `json:"token"`
	// Want is the result of check, from which resultOf derives those of the others. "refused" means
	// that the client sends nothing, and "reported" that it calls on_error. The ignored signals
	// follow the reason, in alphabetical order. The error of a form is followed by ", opt-outs
	// recorded" and ", must retry" if they apply.
	Want          string `json:"want"`
	HTTPOnly      string `json:"http_only"` // why the Go SDK skips the case
	WithdrawFirst bool   `json:"withdraw_first"`
	// Fallback is another server, which the client has as a fallback. Its URL is that of the first,
	// with "-fallback" behind it.
	Fallback *exchange `json:"fallback"`
}

// exchange is what a server gets, and what it replies.
type exchange struct {
	Replies     []cannedReply   `json:"replies"`     // one for each request; the last is repeated
	Request     json.RawMessage `json:"request"`     // the last request
	Requests    *int            `json:"requests"`    // how many the server sees
	Connections int             `json:"connections"` // likewise
}

// cannedReply is a reply of the mock server.
type cannedReply struct {
	Status  int               `json:"status"`
	Headers map[string]string `json:"headers"`
	Body    json.RawMessage   `json:"body"`
	Text    string            `json:"text"`
	Delay   float64           `json:"delay"`
	Cut     bool              `json:"cut"`     // the connection ends before the reply does
	Drop    bool              `json:"drop"`    // it ends before the reply begins
	HangUp  bool              `json:"hang_up"` // it ends after the reply, without a word
	Stall   bool              `json:"stall"`   // the rest of the reply never comes
}

// readCases returns the cases of cases.json, and one for each kind of event. The second result is
// the same as JSON.
func readCases(t *testing.T) ([]testCase, []byte) {
	t.Helper()
	text, err := os.ReadFile("cases.json")
	if err != nil {
		t.Fatal(err)
	}
	var all []json.RawMessage
	if err := json.Unmarshal(text, &all); err != nil {
		t.Fatal(err)
	}
	text, err = json.Marshal(append(all, kindCases()...))
	if err != nil {
		t.Fatal(err)
	}
	var cases []testCase
	if err := json.Unmarshal(text, &cases); err != nil {
		t.Fatal(err)
	}
	return cases, text
}

// kindCases returns a case for each kind of event. Events that may turn a "no" into a "yes" have
// the time at which the client was called. Others get the time of their arrival, so that no wrong
// clock dates a "no" before a consent.
func kindCases() (cases []json.RawMessage) {
	for kind := consent.Granted; kind.String() != "unknown"; kind++ {
		var timed string
		if (consent.Event{Kind: kind}).MayAllow() && kind != consent.Retracted { // it names its event
			timed = `, "occurred_at": "now", "stamped": true`
		}
		cases = append(cases, fmt.Appendf(nil, `{
			"name": "the time of %[1]s", "call": "record", "kind": "%[1]s", "want": "recorded",
			"evidence": {"method": "app", "source": "shop", "reference": "forms/2"},
			"request": {"tenant": "", "events": [{"subject": "anna", "kind": "EVENT_KIND_%[2]s",
				"evidence": {"method": "METHOD_APP", "source": "shop", "reference": "forms/2"},
				"scope": {"permissions": ["news/email"]}%[3]s}]},
			"replies": [{"body": {"revision": "AQAAAAAAAAABAAAAAAAAAAI", "effects": ["EFFECT_APPLIED"]}}]
		}`, kind, strings.ToUpper(kind.String()), timed))
	}
	return cases
}

var update = flag.Bool("update", false, "write kinds of events and reasons into the clients")

// reasonNames returns the names of the reasons that allow and of those that deny. Python takes
// their numbers from their places, which begin at 1 and at 20.
func reasonNames(t *testing.T) (allowing, denying []string) {
	t.Helper()
	for number := range math.MaxUint8 {
		reason := consent.Reason(number)
		switch {
		case reason.String() == consent.Reason(0).String(): // no reason has this number
		case reason.Allows() && number == 1+len(allowing):
			allowing = append(allowing, reason.String())
		case !reason.Allows() && number == 20+len(denying):
			denying = append(denying, reason.String())
		default:
			t.Fatalf("the numbers of the reasons have a gap before %s", reason)
		}
	}
	return allowing, denying
}

// TestKindsInClients checks that the clients know all kinds of events, those that may allow
// something again, and the reasons. It writes these lists with -update.
func TestKindsInClients(t *testing.T) {
	allowing, denying := reasonNames(t)
	var all, opening []string
	for kind := consent.Granted; kind.String() != "unknown"; kind++ {
		all = append(all, kind.String())
		if (consent.Event{Kind: kind}).MayAllow() && kind != consent.Retracted {
			opening = append(opening, kind.String())
		}
	}
	for _, list := range []struct {
		file, before, after, quote, separator string
		kinds                                 []string
	}{
		{"python/consentd/_calls.py", "\nKind = Literal[\n", "]", `"`, ", ", all},
		{"python/consentd/_calls.py", "\n_OPENING = frozenset([\n", "]", `"`, ", ", opening},
		{"python/consentd/_reasons.py", "\n_ALLOWING = [\n", "]", `"`, ", ", allowing},
		{"python/consentd/_reasons.py", "\n_DENYING = [\n", "]", `"`, ", ", denying},
		{"php/src/Consentd.php", " OPENING = [\n", ",\n    ];", "'", ", ", opening},
		{"javascript/consentd.js", "\nconst opening = [\n", "];", "'", ", ", opening},
		{javaSources + "Event.java", " MAY_ALLOW = Set.of(\n", ");", `"`, ", ", opening},
		{javaSources + "Segments.java", " ALLOWING = List.of(\n", ");", `"`, ", ", allowing},
		{javaSources + "Segments.java", " DENYING = List.of(\n", ");", `"`, ", ", denying},
		{"javascript/consentd.d.ts", "\nexport type Kind =\n", ";", "'", " | ", all},
	} {
		text, err := os.ReadFile(list.file)
		if err != nil {
			t.Fatal(err)
		}
		before, rest, _ := strings.Cut(string(text), list.before)
		got, after, found := strings.Cut(rest, list.after)
		indent := got[:len(got)-len(strings.TrimLeft(got, " "))]
		want, width := indent, 0
		for i, kind := range list.kinds {
			word := list.quote + kind + list.quote
			if i < len(list.kinds)-1 {
				word += list.separator
			}
			if width += len(word); width > 90 {
				want, width = strings.TrimRight(want, " ")+"\n"+indent, len(word)
			}
			want += word
		}
		if !found || got != want && !*update {
			t.Errorf("%s: go test ./clients -update writes\n%s", list.file, want)
		} else if got != want {
			text = []byte(before + list.before + want + list.after + after)
			if err := os.WriteFile(list.file, text, 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// mockServer plays the replies of the cases. Clients call it at /CASE/METHOD, so that each method
// gets all replies of its case, and at /CASE/METHOD-fallback.
type mockServer struct {
	cases []testCase
	other string // the URL that redirects lead to

	mu    sync.Mutex
	calls map[string][]seenRequest // by the path that the client has
}

type seenRequest struct {
	path, body, connection, token, timeout string
}

var callPath = regexp.MustCompile(`^/(\d+)/\w+(-fallback)?`)

func (m *mockServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var number int
	call := callPath.FindString(r.URL.Path)
	if _, err := fmt.Sscanf(call, "/%d/", &number); err != nil || number >= len(m.cases) {
		http.NotFound(w, r)
		return
	}
	body, _ := io.ReadAll(r.Body)
	m.mu.Lock()
	before := len(m.calls[call])
	m.calls[call] = append(m.calls[call], seenRequest{
		path: strings.TrimPrefix(r.URL.Path, call), body: string(body), connection: r.RemoteAddr,
		token: r.Header.Get("Authorization"), timeout: r.Header.Get("Grpc-Timeout"),
	})
	m.mu.Unlock()
	replies := m.cases[number].Replies
	if strings.HasSuffix(call, "-fallback") {
		replies = m.cases[number].Fallback.Replies
	}
	m.write(w, r, &replies[min(before, len(replies)-1)])
}

func (m *mockServer) write(w http.ResponseWriter, r *http.Request, reply *cannedReply) {
	select {
	case <-time.After(time.Duration(reply.Delay * float64(time.Second))):
	case <-r.Context().Done():
		return
	}
	if reply.Drop {
		panic(http.ErrAbortHandler)
	}
	text := reply.Text + string(reply.Body)
	status := max(reply.Status, http.StatusOK)
	if reply.Cut || reply.HangUp {
		connection, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return
		}
		defer connection.Close()
		length := len(text)
		if reply.Cut {
			length++
		}
		_, _ = fmt.Fprintf(connection, "HTTP/1.1 %d OK\r\nContent-Length: %d\r\n\r\n%s", status,
			length, text)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	for name, value := range reply.Headers {
		w.Header().Set(name, strings.Replace(value, "ELSEWHERE", m.other, 1))
	}
	w.WriteHeader(status)
	if reply.Stall {
		_, _ = io.WriteString(w, text[:len(text)/2])
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
		return
	}
	_, _ = io.WriteString(w, text)
}

// TestClients installs the package of each language in an empty project, and runs the cases there.
func TestClients(t *testing.T) {
	t.Parallel()
	for _, language := range []string{"python", "javascript", "php", "java"} {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			runner := install(t, language)
			elsewhere := httptest.NewServer(http.HandlerFunc(
				func(_ http.ResponseWriter, r *http.Request) {
					t.Errorf("a redirect to %s was followed, with the token %q", r.URL,
						r.Header.Get("Authorization"))
				}))
			defer elsewhere.Close()
			mock := &mockServer{
				other: elsewhere.URL, calls: map[string][]seenRequest{},
			}
			mock.cases, _ = readCases(t)
			plain, secured := httptest.NewServer(mock), httptest.NewUnstartedServer(mock)
			defer plain.Close()
			secured.Config.ErrorLog = log.New(io.Discard, "", 0) // of refused certificates
			secured.StartTLS()
			defer secured.Close()

			for call, got := range runner.run(t, plain, secured) {
				mock.check(t, call, got)
			}
		})
	}
}

// check compares the result of a call, and the requests that arrived, with the case.
func (m *mockServer) check(t *testing.T, call, got string) {
	t.Helper()
	var number int
	var method string
	_, err := fmt.Sscanf(strings.ReplaceAll(call, "/", " "), " %d %s", &number, &method)
	if err != nil {
		t.Fatalf("result of %s: %v", call, err)
	}
	c := &m.cases[number]
	if reason, isSkipped := strings.CutPrefix(got, "skipped: "); isSkipped {
		t.Logf("%s: %s is skipped: %s", c.Name, method, reason)
		return
	}
	if want := resultOf(method, c.Want); got != want {
		t.Errorf("%s: %s returned %q, want %q", c.Name, method, got, want)
	}
	m.checkRequests(t, c, &c.exchange, call)
	if c.Fallback != nil {
		m.checkRequests(t, c, c.Fallback, call+"-fallback")
	}
}

// checkRequests compares the requests that a server has got with those of the case.
func (m *mockServer) checkRequests(t *testing.T, c *testCase, server *exchange, call string) {
	t.Helper()
	m.mu.Lock()
	seen := m.calls[call]
	m.mu.Unlock()
	if server.Requests != nil && len(seen) != *server.Requests {
		t.Errorf("%s: %s sent %d requests, want %d", c.Name, call, len(seen), *server.Requests)
	}
	connections := map[string]bool{}
	for _, request := range seen {
		if !milliseconds.MatchString(request.timeout) {
			t.Errorf("%s: %s sent the timeout %q", c.Name, call, request.timeout)
		}
		connections[request.connection] = true
		if want := map[bool]string{true: "Bearer cd_example"}[c.Token]; request.token != want {
			t.Errorf("%s: %s sent the token %q, want %q", c.Name, call, request.token, want)
		}
	}
	if server.Connections > 0 && len(connections) != server.Connections {
		t.Errorf("%s: %s used %d connections, want %d", c.Name, call, len(connections),
			server.Connections)
	}
	checkWrites(t, c, seen)
	if server.Request != nil && len(seen) > 0 {
		want, got := decodeLines(t, string(server.Request)), decodeLines(t, seen[len(seen)-1].body)
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s: %s sent another request (-want +got):\n%s", c.Name, call, diff)
		}
	}
}

// checkWrites checks that a retry is identical to its write. Only a form has a second write, which
// needs a new request id.
func checkWrites(t *testing.T, c *testCase, seen []seenRequest) {
	t.Helper()
	bodies, ids, contents := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, request := range seen {
		if request.path == "/v1/events" {
			id := requestIDField.FindString(request.body)
			bodies[request.body] = true
			ids[id] = true
			contents[strings.Replace(request.body, id, "", 1)] = true
		}
	}

	if len(ids) != len(bodies) || len(contents) != len(bodies) {
		t.Errorf("%s: want one request id for each distinct write, got %v", c.Name, bodies)
	}
	if len(bodies) > 1 && c.Call != "record_form" && !c.WithdrawFirst {
		t.Errorf("%s: a retried write differs: %v", c.Name, bodies)
	}
}

var requestIDField = regexp.MustCompile(`"request_id":\s*"[^"]*"`)

// resultOf returns what a method makes of the right result. Only check has the reason of a denial,
// and only check and answer that of an allowed permission. Allowed reports an error and denies.
func resultOf(method, want string) string {
	word, _, _ := strings.Cut(want, " ")
	isAnswer := word == "allowed" || word == "denied"
	switch {
	case method == "allowed" && word == "error":
		return "denied, reported"
	case method == "answer" && word == "allowed":
		return want
	case method != "check" && isAnswer:
		return word
	}
	return want
}

var milliseconds = regexp.MustCompile(`^[1-9]\d*m$`)

var requestID = regexp.MustCompile(
	`^[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$`)

// decodeLines returns the messages of a request without request ids, which differ.
func decodeLines(t *testing.T, text string) (messages []any) {
	t.Helper()
	for decoder := json.NewDecoder(strings.NewReader(text)); decoder.More(); {
		var message any
		if err := decoder.Decode(&message); err != nil {
			t.Fatalf("%v in %s", err, text)
		}
		if list, isList := message.([]any); isList {
			return list
		}
		if fields, isObject := message.(map[string]any); isObject && fields["request_id"] != nil {
			if id, _ := fields["request_id"].(string); !requestID.MatchString(id) {
				t.Errorf("%q is no UUID of version 7", id)
			}
			delete(fields, "request_id")
			events, _ := fields["events"].([]any)
			for _, event := range events {
				roundTime(event)
			}
		}
		messages = append(messages, message)
	}
	return messages
}

// roundTime replaces the time that a client gave an event by "now", or else by its hour. A
// caller's time only gets a canonical format.
func roundTime(event any) {
	fields, _ := event.(map[string]any)
	text, _ := fields["occurred_at"].(string)
	at, err := time.Parse(time.RFC3339, text)
	switch {
	case err != nil:
	case fields["stamped"] != true:
		fields["occurred_at"] = at.Format(time.RFC3339Nano)
	case time.Since(at).Abs() < 10*time.Minute:
		fields["occurred_at"] = "now"
	default:
		fields["occurred_at"] = at.UTC().Truncate(time.Hour).Format(time.RFC3339)
	}
}
