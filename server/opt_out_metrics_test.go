package server

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"uuid"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// wantFailedOptOuts compares the nonzero series of consentd_opt_outs_failed_total with want, which
// has the form "UNCOVERED 2".
func (r *rig) wantFailedOptOuts(t *testing.T, want string) {
	t.Helper()
	if diff := cmp.Diff(want, r.failedOptOuts(t)); diff != "" {
		t.Errorf("failed opt-outs mismatch (-want +got):\n%s", diff)
	}

	log := r.log.String()
	if got := strings.Contains(log, "opt-out failed"); got != (want != "") {
		t.Errorf("log reports a failed opt-out = %t, want %t:\n%s", got, want != "", log)
	}
	if strings.Contains(log+r.metrics(t), "anna") {
		t.Errorf("the log or a metric contains the id:\n%s", log)
	}
}

func (r *rig) failedOptOuts(t *testing.T) string {
	t.Helper()
	var counts []string
	series := regexp.MustCompile(`consentd_opt_outs_failed_total\{reason="(\w+)"\} ([1-9]\d*)`)
	for _, match := range series.FindAllStringSubmatch(r.metrics(t), -1) {
		counts = append(counts, match[1]+" "+match[2])
	}
	return strings.Join(counts, ", ")
}

// TestFailedOptOuts sends each kind of mistake, and the correct requests that resemble them.
func TestFailedOptOuts(t *testing.T) {
	const (
		no      = `{"subject": "anna", "kind": "withdrawn", "scope": {"permissions": ["newsletter"]}}`
		write   = `{"events": [` + no + `]}`
		signal  = `{"subject": "anna", "signals": {"gpc": true}}`
		begin   = `{"import": {}}` + "\n"
		rows    = `{"rows": {"rows": [{"row": 1, "events": [` + no + `]}]}}` + "\n"
		invalid = "INVALID_ARGUMENT 1"
		missed  = "UNCOVERED 1"
		form    = `{"subject": "anna", "refused": ["newsletter"], "submitted_at": "2026-01-31T12:00:00Z",
			"evidence": {"method": "web_form", "source": "settings", "reference": "forms/1"}}`
	)
	edit := func(text string, pairs ...string) string {
		return strings.NewReplacer(pairs...).Replace(text)
	}
	with := func(field, text string) string { return "{" + field + ", " + text[1:] }
	typo := edit(write, "newsletter", "newsleter")
	yes := edit(no, "withdrawn", "granted")
	laterRows := rows + edit(rows, "1", "2", "anna", "") + edit(rows, "1", "3", "newsletter", "news")

	for _, tt := range []struct{ name, route, header, body, want string }{
		{"opt-out", "POST /v1/events", "", write, ""},
		{"no token", "POST /v1/events", "Authorization: ", write, "UNAUTHENTICATED 1"},
		{"wrong role", "POST /v1/events", "Authorization: Bearer check", write, "PERMISSION_DENIED 1"},
		{"other tenant", "POST /v1/events", "Authorization: Bearer shop", write, "PERMISSION_DENIED 1"},
		{"form encoding", "POST /v1/events", "Content-Type: text/plain", write, "NOT_JSON 1"},
		{"other site", "POST /v1/events", "Origin: https://shop.example", write, "FOREIGN_SITE 1"},
		{"wrong method", "PUT /v1/events", "", write, "WRONG_METHOD 1"},
		{"unknown field", "POST /v1/events", "", edit(write, "subject", "user"), invalid},
		{"unknown kind", "POST /v1/events", "", edit(write, "withdrawn", "withdraw"), invalid},
		{"no kind", "POST /v1/events", "", edit(write, `"kind": "withdrawn",`, ""), invalid},
		{"empty id", "POST /v1/events", "", edit(write, "anna", ""), invalid},
		{"too many", "POST /v1/events", "", edit(write, no, strings.Repeat(no+",", maxEvents)+no),
			""},
		{"far too many", "POST /v1/events", "",
			edit(write, no, strings.Repeat("{},", 20*maxEvents)+no), invalid},
		{"beside a bad yes", "POST /v1/events", "", edit(write, no, no+","+yes), ""},
		{"typo beside a bad yes", "POST /v1/events", "", edit(typo, "[{", "["+yes+",{"),
			"UNKNOWN_PERMISSION 1"},
		{"only a bad yes", "POST /v1/events", "", edit(write, no, yes), ""},

		{"misspelled permission", "POST /v1/events", "", typo, missed},
		{"misspelled purpose", "POST /v1/events", "", edit(typo, "permissions", "purposes"), missed},
		{"misspelled channel", "POST /v1/events", "", edit(typo, "permissions", "channels"), missed},
		{"one of two misspelled", "POST /v1/events", "", edit(write, `"]`, `", "adds"]`), missed},
		{"uppercase typo", "POST /v1/events", "", edit(write, "newsletter", "Adds"), missed},
		{"id as permission", "POST /v1/events", "", edit(write, "newsletter", "anna"), missed},
		{"id as tenant", "POST /v1/events", "", with(`"tenant": "anna"`, write), missed},
		{"placeholder id", "POST /v1/events", "", edit(write, "anna", "customer-undefined"), missed},
		{"hidden device", "POST /v1/events", "", edit(write, "anna", uuid.Nil().String()), ""},
		{"dry run", "POST /v1/events", "", with(`"validate_only": true`, typo), ""},

		{"form", "POST /v1/forms", "", form, ""},
		{"form without a token", "POST /v1/forms", "Authorization: ", form, "UNAUTHENTICATED 1"},
		{"unreadable form", "POST /v1/forms", "", edit(form, "subject", "user"), invalid},
		{"form without an id", "POST /v1/forms", "", edit(form, "anna", ""), invalid},
		{"form without proof", "POST /v1/forms", "", edit(form, "forms/1", ""), ""},
		{"form with a local time", "POST /v1/forms", "", edit(form, "00Z", "00"), ""},
		{"misspelled form", "POST /v1/forms", "", edit(form, "newsletter", "adds"), missed},
		{"form for a placeholder", "POST /v1/forms", "", edit(form, "anna", "null"), missed},
		{"form with only a bad yes", "POST /v1/forms", "", edit(form, "refused", "granted"), ""},

		{"signal", "POST /v1/signals", "", signal, ""},
		{"signal for a placeholder", "POST /v1/signals", "", edit(signal, "anna", "null"), missed},
		{"recorded half of a string", "POST /v1/signals", "", edit(signal, "gpc", "gpp", "true", `"DBACNYA~xx~1YYN"`), ""},
		{"signal without an id", "POST /v1/signals", "", edit(signal, "anna", ""), invalid},
		{"signal for no tenant", "POST /v1/signals", "", with(`"tenant": "x"`, signal), "UNKNOWN_TENANT 1"},
		{"visitor without a signal", "POST /v1/signals", "", edit(signal, "true", "false"), ""},
		{"visitor's bad string", "POST /v1/signals", "", edit(signal, "gpc", "tc_string", "true", `"x"`), ""},

		{"import", "POST /v1/imports", "", begin + rows, ""},
		{"bad rows", "POST /v1/imports", "", begin + laterRows, invalid + ", " + missed},
		{"bad row with a yes", "POST /v1/imports", "", begin + edit(rows, no, yes), ""},
		{"bad line", "POST /v1/imports", "", begin + rows + "{\n", invalid},
		{"import's dry run", "POST /v1/imports", "", edit(begin, "{}", `{"validate_only": true}`) + laterRows, ""},
		{"import without a token", "POST /v1/imports", "Authorization: ", begin + rows, "UNAUTHENTICATED 1"},
		{"list of imports", "GET /v1/imports?tenat=x", "", "", ""},
		{"bad check", "POST /v1/check", "", "{", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newHTTPRig(t, withCallers(t))
			method, path, _ := strings.Cut(tt.route, " ")
			request := r.request(t, method, path, tt.body)
			request.Header.Set("Authorization", "Bearer record")
			if name, value, found := strings.Cut(tt.header, ": "); found {
				request.Header.Set(name, value)
			}

			_, body := r.do(t, request)
			t.Logf("response: %.300s", body)
			r.wantFailedOptOuts(t, tt.want)
		})
	}
}

// TestFailedBlockingEvents covers the events whose kind doesn't say whether they block.
func TestFailedBlockingEvents(t *testing.T) {
	attributes := func(fields string) string {
		return `"kind": "attributes_set", "evidence": {"source": "crm"}, ` +
			`"attributes": {` + fields + `}`
	}
	consentBy := func(method string) string {
		return `"kind": "granted", "scope": {"permissions": ["recommendations/web"]}, ` +
			`"evidence": {"method": "METHOD_` + method + `", "source": "crm"}`
	}
	const (
		write = `{"events": [{"subject": "%s", %s}]}`
		rows  = `{"import": {}}` + "\n" + `{"rows": {"rows": [{"row": 1, "events": ` +
			`[{"subject": "%s", %s}]}]}}`
	)

	for name, event := range map[string]struct {
		fields string
		blocks bool
	}{
		"end of a contract":   {attributes(`"contract_active": false`), true},
		"guardian's refusal":  {attributes(`"guardian_authorised": false`), true},
		"partly blocking":     {attributes(`"country": "DE", "business": false`), true},
		"former customer":     {attributes(`"relationship": "RELATIONSHIP_FORMER_CUSTOMER"`), true},
		"pre-ticked consent":  {consentBy("PRE_TICKED"), true},
		"bought consent":      {consentBy("BOUGHT_LIST"), true},
		"start of a contract": {attributes(`"contract_active": true`), false},
		"country":             {attributes(`"country": "DE"`), false},
		"valid consent":       {consentBy("WEB_FORM"), false},
	} {
		for _, tt := range []struct{ name, path, token, format, id, want string }{
			{"accepted", "/v1/events", "record", write, "anna", ""},
			{"wrong token", "/v1/events", "wrong", write, "anna", "UNAUTHENTICATED 1"},
			{"placeholder id", "/v1/events", "record", write, "undefined", "UNCOVERED 1"},
			{"rejected row", "/v1/imports", "record", rows, "", "INVALID_ARGUMENT 1"},
		} {
			t.Run(name+"/"+tt.name, func(t *testing.T) {
				r := newHTTPRig(t, withCallers(t))
				body := fmt.Sprintf(tt.format, tt.id, event.fields)
				request := r.request(t, http.MethodPost, tt.path, body)
				request.Header.Set("Authorization", "Bearer "+tt.token)

				_, response := r.do(t, request)
				t.Logf("response: %.300s", response)
				if event.blocks {
					r.wantFailedOptOuts(t, tt.want)
				} else {
					r.wantFailedOptOuts(t, "")
				}
			})
		}
	}
}

func TestFailedOptOutsOverGRPC(t *testing.T) {
	// The first field of both requests is length-delimited, and these bytes are valid for neither.
	undecodable := wrapperspb.Bytes([]byte{0xff})
	waitForRejection := func(t *testing.T, r *rig) {
		t.Helper()
		// grpc-go sends a decoding error before the handler returns.
		testwait.For(t, "the rejection to be counted", func() bool {
			return strings.Contains(r.failedOptOuts(t), "INVALID_ARGUMENT 1")
		})
	}

	t.Run("undecodable write", func(t *testing.T) {
		r := newRig(t)
		_ = r.conn.Invoke(background(t), consentv1.RecordService_WriteEvents_FullMethodName,
			undecodable, new(emptypb.Empty))
		waitForRejection(t, r)
	})
	t.Run("undecodable import", func(t *testing.T) {
		r := newRig(t)
		stream := must[grpc.ClientStream](t)(r.records.ImportEvents(background(t)))
		if err := stream.SendMsg(undecodable); err != nil {
			t.Fatal(err)
		}
		waitForRejection(t, r)
	})
	t.Run("outage", func(t *testing.T) {
		r := newRig(t)
		r.memory.fail = func(string) error { return consent.ErrNoLeader }
		_, _ = r.records.WriteEvents(background(t), &consentv1.WriteEventsRequest{
			Events: []*consentv1.Event{
				eventOf(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, web),
			},
		})
		r.wantFailedOptOuts(t, "NO_LEADER 1")
	})
}

// TestObjectionThatThePolicyIgnores records signals under a policy that has tcf, but not gpc.
func TestObjectionThatThePolicyIgnores(t *testing.T) {
	for name, tt := range map[string]struct {
		signals *consentv1.Signals
		want    string
	}{
		"none":             {&consentv1.Signals{TcString: agreed}, ""},
		"GPC":              {&consentv1.Signals{Gpc: true}, "INVALID_ARGUMENT 1"},
		"GPC and a string": {&consentv1.Signals{Gpc: true, TcString: agreed}, "UNCOVERED 1"},
		"do not sell":      {&consentv1.Signals{Gpp: gppAgreed}, "UNCOVERED 1"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.memory.put(t, defaultTenant, strings.Replace(testPolicy, "    gpc: objection\n", "", 1))
			_, _ = r.records.RecordSignal(background(t), &consentv1.RecordSignalRequest{
				Subject: anna, Signals: tt.signals,
			})
			r.wantFailedOptOuts(t, tt.want)
		})
	}
}

// TestFailedOptOutNamesItsSender covers a request that is rejected before authentication.
func TestFailedOptOutNamesItsSender(t *testing.T) {
	r := newHTTPRig(t, withCallers(t))
	request := r.request(t, http.MethodPut, "/v1/events", "{}")
	request.Header.Set("Authorization", "Bearer shop")
	r.do(t, request)

	if want := "caller=shop remote=127.0.0.1:"; !strings.Contains(r.log.String(), want) {
		t.Errorf("log = %s, want it to contain %q", r.log.String(), want)
	}
}
