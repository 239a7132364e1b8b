package e2e

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testnet"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
)

// drivenClient makes single calls with one language's client, and captures its write requests. The
// programs in testdata/delivery read a call and its arguments from each line, separated by tabs.
type drivenClient struct {
	*outboxExample
	checker *client.Client
	sdk     *client.Client // the driven client, if the language is Go

	rows   []client.StoredForm // the undelivered forms
	lastID int64

	writesMu sync.Mutex
	writes   []string // such as "anna ads=true stats=false" or "probe ads=true"
	refused  string   // writes with this prefix fail, as for an unknown token
	atLeast  string   // the revision that the last check required
}

func newDrivenClient(t *testing.T, language string) *drivenClient {
	t.Helper()
	d := &drivenClient{outboxExample: &outboxExample{
		language: language,
		folder:   t.TempDir(), grpc: testnet.FreeAddress(t), http: testnet.FreeAddress(t),
	}}
	add := func(name string) string {
		text := readCheckout(t, "cmd/consentd/e2e/testdata/delivery/"+name)
		return writeProgram(t, d.folder, name, text)
	}

	switch language {
	case "python", "asyncio":
		installClient(t, "python", d.folder)
		class := map[string]string{"python": "Consentd", "asyncio": "AsyncConsentd"}[language]
		d.appCommand = []string{lookRuntime(t, "/usr/bin/python3"), add("driver.py"), class}
	case "javascript":
		installClient(t, language, d.folder)
		d.appCommand = []string{lookRuntime(t, "node"), add("driver.js")}
	case "php":
		installClient(t, language, d.folder)
		d.appCommand = []string{lookRuntime(t, "php"), add("driver.php")}
	case "java":
		add("Driver.java")
		d.appCommand = append(compileWithJavaClient(t, d.folder), "Driver")
	}

	d.checker = d.serve(t, new(fullDisk))
	return d
}

// connect starts a client with a token, which ends with the test.
func (d *drivenClient) connect(t *testing.T, token string) {
	t.Helper()
	writeProgram(t, d.folder, "token", token)
	if d.language != "go" {
		d.start(t, d.startProxy(t))
		return
	}

	intercept := func(ctx context.Context, method string, request, reply any,
		conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption,
	) error {
		if !d.admit(request) {
			return status.Error(codes.Unauthenticated, "refused")
		}
		return invoke(ctx, method, request, reply, conn, options...)
	}
	sdk := clitest.SDK(t, d.grpc,
		client.WithToken(token), client.WithTimeout(time.Minute), client.WithUnaryCalls(),
		client.WithLogger(slog.New(slog.NewTextHandler(d.openLog(t), nil))),
		client.WithDialOptions(grpc.WithChainUnaryInterceptor(intercept)))
	d.sdk = sdk
}

// startProxy returns the URL of a proxy that passes each write and check to admit.
func (d *drivenClient) startProxy(t *testing.T) string {
	t.Helper()
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: d.http})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		request := map[string]proto.Message{
			"/v1/events": new(consentv1.WriteEventsRequest),
			"/v1/forms":  new(consentv1.RecordFormRequest),
			"/v1/check":  new(consentv1.CheckRequest),
		}[r.URL.Path]
		if request != nil {
			body, _ := io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(body))

			if protojson.Unmarshal(body, request) != nil || !d.admit(request) {
				http.Error(w, "refused", http.StatusUnauthorized)
				return
			}
		}
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	return proxy.URL
}

// admit captures a request, and reports whether it may reach the server.
func (d *drivenClient) admit(request any) bool {
	d.writesMu.Lock()
	defer d.writesMu.Unlock()

	var write string
	choices := map[string]bool{}
	switch r := request.(type) {
	case *consentv1.RecordFormRequest:
		write = r.GetSubject()
		for _, name := range slices.Concat(r.GetGranted(), r.GetRefused()) {
			choices[name] = !slices.Contains(r.GetRefused(), name)
		}
	case *consentv1.WriteEventsRequest:
		write = map[bool]string{true: "probe", false: "event"}[r.GetValidateOnly()]
		for _, event := range r.GetEvents() {
			isYes := event.GetKind() == consentv1.EventKind_EVENT_KIND_GRANTED
			choices[event.GetScope().GetPermissions()[0]] = isYes
		}
	case *wire.Question: // the Go SDK's CheckRequest
		d.atLeast = r.Consistency.GetAtLeast()
		return true
	case *consentv1.CheckRequest:
		d.atLeast = r.GetConsistency().GetAtLeast()
		return true
	default:
		return true
	}

	for _, name := range slices.Sorted(maps.Keys(choices)) {
		write += fmt.Sprintf(" %s=%t", name, choices[name])
	}
	d.writes = append(d.writes, write)
	return d.refused == "" || !strings.HasPrefix(write, d.refused)
}

func (d *drivenClient) refuse(prefix string) {
	d.writesMu.Lock()
	defer d.writesMu.Unlock()
	d.refused = prefix
}

// call sends a line to the driver, and returns the words of its response.
func (d *drivenClient) call(t *testing.T, words ...string) []string {
	t.Helper()
	fmt.Fprintln(d.input, strings.Join(words, "\t"))
	line, err := d.output.ReadString('\n')
	if err != nil {
		t.Fatalf("failed to read the response to %s: %v", words[0], err)
	}
	return strings.Fields(line)
}

// check makes a check, and returns the revision that its request required.
func (d *drivenClient) check(t *testing.T, subject, permission string) (atLeast string) {
	t.Helper()
	if d.sdk != nil {
		d.sdk.Allowed(t.Context(), subject, permission)
	} else {
		d.call(t, "allowed", subject, permission)
	}

	d.writesMu.Lock()
	defer d.writesMu.Unlock()
	return d.atLeast
}

// withdraw records a withdrawal with a source as its evidence. An error goes to the log.
func (d *drivenClient) withdraw(t *testing.T, subject, permission, source string) {
	t.Helper()
	if d.sdk == nil {
		d.call(t, "withdraw", subject, permission, source)
		return
	}

	_, err := d.sdk.Write(t.Context(), &consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
		Subject: subject, Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		Scope:    &consentv1.Scope{Permissions: []string{permission}},
		Evidence: &consentv1.Evidence{Method: consentv1.Method_METHOD_APP, Source: source},
	}}})
	if err != nil {
		fmt.Fprintln(d.openLog(t), err)
	}
}

// store queues a form with choices such as "ads=true".
func (d *drivenClient) store(t *testing.T, subject string, words ...string) {
	t.Helper()
	choices := map[string]bool{}
	for _, word := range words {
		name, yes, _ := strings.Cut(word, "=")
		choices[name] = yes == "true"
	}
	text, err := client.EncodeForm(subject, choices, client.FormOptions{}, nil)
	if err != nil {
		t.Fatal(err)
	}

	// The times increase strictly, and are recent enough for a repeated no to cancel a later yes.
	d.lastID++
	millis := time.Now().Add(-time.Minute).UnixMilli() + d.lastID
	d.rows = append(d.rows,
		client.StoredForm{ID: d.lastID, Subject: subject, Text: text, Millis: millis})
}

// pass delivers the rows once, removes those that are done, and returns the write requests.
func (d *drivenClient) pass(t *testing.T) (writes []string) {
	t.Helper()
	done := d.deliver(t)
	if !slices.IsSorted(done) {
		t.Fatalf("deliver() = %v, want the oldest form first", done)
	}
	d.rows = slices.DeleteFunc(d.rows, func(row client.StoredForm) bool {
		_, isDone := slices.BinarySearch(done, row.ID)
		return isDone
	})

	d.writesMu.Lock()
	defer d.writesMu.Unlock()
	writes, d.writes = d.writes, nil
	return writes
}

func (d *drivenClient) deliver(t *testing.T) (done []int64) {
	t.Helper()
	if d.sdk != nil {
		return d.sdk.DeliverForms(t.Context(), d.rows)
	}

	words := []string{"deliver"}
	for _, row := range d.rows {
		words = append(words, fmt.Sprint(row.ID), row.Subject, row.Text, fmt.Sprint(row.Millis))
	}
	for _, word := range d.call(t, words...) {
		id, err := strconv.ParseInt(word, 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		done = append(done, id)
	}
	return done
}

// wantPass runs a pass, and checks its write requests and the number of rows that stay queued.
func (d *drivenClient) wantPass(t *testing.T, queued int, want ...string) {
	t.Helper()
	if got := d.pass(t); !slices.Equal(got, want) || len(d.rows) != queued {
		t.Fatalf("pass left %d rows after %d requests %.300s, want %d after %d requests %.300s",
			len(d.rows), len(got), strings.Join(got, ", "),
			queued, len(want), strings.Join(want, ", "))
	}
}

// declare applies a policy with ads, stats, news/web and more purposes.
func (d *drivenClient) declare(t *testing.T, purposes ...string) {
	t.Helper()
	policy := "channels: {web: {kind: web}}\npurposes:\n" +
		"  news: {bases: [consent], channels: {web: {}}}\n"
	for _, name := range append(purposes, "ads", "stats") {
		policy += "  " + name + ": {bases: [consent]}\n"
	}
	d.putPolicy(t, policy)
}
