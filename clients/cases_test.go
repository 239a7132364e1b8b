// Package clients_test runs the Go SDK and the clients for other languages against the canned
// responses in cases.json, including responses from broken and old servers, and checks the results.
package clients_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/google/go-cmp/cmp"
)

// testCase describes a call, its canned responses and the expected result. The remaining JSON
// fields are call arguments or settings for the language runners:
//   - "options": additional client options, by their Python names
//   - "times": the number of calls, with a delay of "pause" seconds after each call and after each
//     subject that a segment yields
//   - "copies": how many times a segment repeats its "subjects"
//   - "withdraw_during": the client withdraws ben's consent after the first subject of a segment
//   - "counts_without_id": the result of a segment or filter includes the number of subjects
//     without an id
//   - "of": the call whose failures "unanswered" counts (default: "allowed")
//   - "form": the arguments of record_form that differ from reference "forms/1", source "settings",
//     method "web_form" and submitted_at "2026-01-10T09:00:00Z"
//   - "fork": the runner continues in a new process after each call
type testCase struct {
	exchange
	Name string `json:"name"`
	// Call is the Python name of a method, "allowed_vendors" for the vendors that a check allows,
	// or "unanswered" for the number of failed checks. If Call is empty, the case runs once for
	// each method that checks permissions.
	Call     string          `json:"call"`
	Subject  json.RawMessage `json:"subject"` // "anna" by default
	Question json.RawMessage `json:"question"`
	Kind     string          `json:"kind"`
	Timeout  float64         `json:"timeout"`
	Token    bool            `json:"token"`
	// Want is the expected result of the check method, from which resultOf derives the results of
	// the other methods. "refused" means that the client sends no request, and "reported" means
	// that it calls on_error. Ignored signals follow the reason in alphabetical order. A form error
	// is followed by ", opt-outs recorded" and ", must retry" where applicable.
	Want          string `json:"want"`
	HTTPOnly      string `json:"http_only"` // why the Go SDK skips the case
	WithdrawFirst bool   `json:"withdraw_first"`
	// Fallback is the client's fallback server. Its URL is the primary URL with the suffix
	// "-fallback".
	Fallback *exchange `json:"fallback"`
}

// exchange describes a server's expected requests and canned responses.
type exchange struct {
	Replies     []cannedReply   `json:"replies"`     // one for each request; the last is repeated
	Request     json.RawMessage `json:"request"`     // the last request
	Requests    *int            `json:"requests"`    // expected request count
	Connections int             `json:"connections"` // expected connection count
}

// cannedReply is a response from the mock server.
type cannedReply struct {
	Status  int               `json:"status"`
	Headers map[string]string `json:"headers"`
	Body    json.RawMessage   `json:"body"`
	Text    string            `json:"text"`
	Delay   float64           `json:"delay"`
	Cut     bool              `json:"cut"`     // disconnect in the middle of the response
	Drop    bool              `json:"drop"`    // disconnect before responding
	HangUp  bool              `json:"hang_up"` // disconnect silently after responding
	Stall   bool              `json:"stall"`   // hang in the middle of the response
}

// readCases returns the cases in cases.json plus one case per event kind, both decoded and as JSON.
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

// kindCases returns one case per event kind. The client timestamps events that can grant a
// permission. The server timestamps all other events on arrival, so that client clock skew can't
// order an opt-out before a consent.
func kindCases() (cases []json.RawMessage) {
	for kind := event.Granted; kind.String() != "unknown"; kind++ {
		var timed string
		targetsEvent := kind == event.Retracted
		if (event.Event{Kind: kind}).MayAllow() && !targetsEvent {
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

// reasonNames returns the names of the allow reasons and the deny reasons. The Python client
// numbers them by position, starting at 1 and 20 respectively.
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
			t.Fatalf("reason numbers have a gap before %s, want consecutive numbers", reason)
		}
	}
	return allowing, denying
}

// TestKindsInClients checks that the clients have up-to-date lists of all event kinds, the kinds
// that can grant a permission, and the reasons. The -update flag regenerates the lists.
func TestKindsInClients(t *testing.T) {
	allowing, denying := reasonNames(t)
	var all, opening []string
	for kind := event.Granted; kind.String() != "unknown"; kind++ {
		all = append(all, kind.String())
		if (event.Event{Kind: kind}).MayAllow() && kind != event.Retracted {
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
			t.Errorf("%s is out of date (run go test ./clients -update), want this list:\n%s",
				list.file, want)
		} else if got != want {
			text = []byte(before + list.before + want + list.after + after)
			if err := os.WriteFile(list.file, text, 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// mockServer serves the canned responses at /CASE/METHOD and /CASE/METHOD-fallback. Each method has
// a separate path so that it receives the full response sequence of its case.
type mockServer struct {
	cases []testCase
	other string // redirect target URL

	mu    sync.Mutex
	calls map[string][]seenRequest // keyed by the client's base path
}

type seenRequest struct {
	path, body, token, timeout string
	connection                 net.Conn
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
		path: strings.TrimPrefix(r.URL.Path, call), body: string(body), connection: connectionOf(r),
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
					t.Errorf("client followed a redirect to %s with token %q, want no request",
						r.URL, r.Header.Get("Authorization"))
				}))
			defer elsewhere.Close()
			mock := &mockServer{
				other: elsewhere.URL, calls: map[string][]seenRequest{},
			}
			mock.cases, _ = readCases(t)
			plain, secured := serveConnections(mock.ServeHTTP), httptest.NewUnstartedServer(mock)
			secured.Config.ConnContext = withConnection
			defer plain.Close()
			secured.Config.ErrorLog = log.New(io.Discard, "", 0) // silence certificate errors
			secured.StartTLS()
			defer secured.Close()

			for call, got := range runner.run(t, plain, secured) {
				mock.check(t, call, got)
			}
		})
	}
}

// check verifies a call's result and the requests it sent against the test case.
func (m *mockServer) check(t *testing.T, call, got string) {
	t.Helper()
	var number int
	var method string
	_, err := fmt.Sscanf(strings.ReplaceAll(call, "/", " "), " %d %s", &number, &method)
	if err != nil {
		t.Fatalf("failed to parse call path %q: %v", call, err)
	}
	c := &m.cases[number]
	if reason, isSkipped := strings.CutPrefix(got, "skipped: "); isSkipped {
		t.Logf("%s: skipping %s: %s", c.Name, method, reason)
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

// checkRequests compares the requests that a server received with the expected requests.
func (m *mockServer) checkRequests(t *testing.T, c *testCase, server *exchange, call string) {
	t.Helper()
	m.mu.Lock()
	seen := m.calls[call]
	m.mu.Unlock()
	if server.Requests != nil && len(seen) != *server.Requests {
		t.Errorf("%s: %s sent %d requests, want %d", c.Name, call, len(seen), *server.Requests)
	}
	connections := map[net.Conn]bool{}
	for _, request := range seen {
		if !milliseconds.MatchString(request.timeout) {
			t.Errorf("%s: %s sent timeout %q, want a positive number of milliseconds",
				c.Name, call, request.timeout)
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
			t.Errorf("%s: %s request mismatch (-want +got):\n%s", c.Name, call, diff)
		}
	}
}

// checkWrites checks that retries are identical to the original write.
func checkWrites(t *testing.T, c *testCase, seen []seenRequest) {
	t.Helper()
	bodies, ids, contents := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, request := range seen {
		if isForm := c.Call == "record_form"; isForm != (request.path == "/v1/forms") {
			t.Errorf("%s: got a request to %s, want /v1/forms only for forms", c.Name, request.path)
		}
		if request.path == "/v1/events" || request.path == "/v1/forms" {
			id := requestIDField.FindString(request.body)
			bodies[request.body] = true
			ids[id] = true
			contents[strings.Replace(request.body, id, "", 1)] = true
		}
	}

	if len(ids) != len(bodies) || len(contents) != len(bodies) {
		t.Errorf("%s: got requests %v, want one request id per distinct write", c.Name, bodies)
	}
	if len(bodies) > 1 && !c.WithdrawFirst {
		t.Errorf("%s: got request bodies %v, want retries to be identical", c.Name, bodies)
	}
}

var requestIDField = regexp.MustCompile(`"request_id":\s*"[^"]*"`)

// resultOf converts a case's expected result to the form that method returns. Only "check" returns
// the reason for a denial, and only "check" and "answer" return the reason for an allow. On an
// error, "allowed" reports the error and denies.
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

// decodeLines decodes the messages in a request body and strips their request ids, which vary
// between runs.
func decodeLines(t *testing.T, text string) (messages []any) {
	t.Helper()
	for decoder := json.NewDecoder(strings.NewReader(text)); decoder.More(); {
		var message any
		if err := decoder.Decode(&message); err != nil {
			t.Fatalf("failed to decode request %s: %v", text, err)
		}
		if list, isList := message.([]any); isList {
			return list
		}
		if fields, isObject := message.(map[string]any); isObject && fields["request_id"] != nil {
			if id, _ := fields["request_id"].(string); !requestID.MatchString(id) {
				t.Errorf("request_id = %q, want a UUIDv7", id)
			}
			delete(fields, "request_id")
			events, _ := fields["events"].([]any)
			for _, ev := range events {
				roundTime(ev, "occurred_at")
			}
		}
		roundTime(message, "submitted_at")
		messages = append(messages, message)
	}
	return messages
}

// roundTime replaces a client-generated timestamp with "now" if it is recent, and otherwise
// truncates it to the hour. A caller-supplied timestamp is only reformatted.
func roundTime(message any, name string) {
	fields, _ := message.(map[string]any)
	text, _ := fields[name].(string)
	at, err := time.Parse(time.RFC3339, text)
	switch {
	case err != nil:
	case fields["stamped"] != true:
		fields[name] = at.Format(time.RFC3339Nano)
	case time.Since(at).Abs() < 10*time.Minute:
		fields[name] = "now"
	default:
		fields[name] = at.UTC().Truncate(time.Hour).Format(time.RFC3339)
	}
}
