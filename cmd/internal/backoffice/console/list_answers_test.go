package console

import (
	"bytes"
	"context"
	"errors"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/consentd/consentd/client"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
)

// listWithQuestions needs a date, a proof, a country and the meaning of a remark.
const listWithQuestions = "E-Mail;Telefon;Newsletter;Bemerkung\n" +
	anna + ";;ja;Barzahler\nben@example.org;0171 3000003;ja;keine Werbung\ncarl@example.org;;ja;\n"

// answerEverything returns valid answers to the questions about listWithQuestions.
func answerEverything(page reply) url.Values {
	answers := granted("")
	answers.Del("all_rows")
	answers.Set("country", "DE")
	remark := regexp.MustCompile(`for="(answer-\w+)">Bemerkung: “Barz`).
		FindStringSubmatch(page.text)
	answers.Set(remark[1], "nothing")
	return answers
}

// mustKeep checks that a form shows the answers of answerEverything, or those that replaced them.
func (p reply) mustKeep(tb testing.TB, answers url.Values) {
	tb.Helper()
	for _, name := range []string{"at", "source", "proof", "notice_version", "country"} {
		p.mustHave(tb, `value="`+answers.Get(name)+`"`)
	}
	p.mustHave(tb, `value="METHOD_PAPER" selected`, `value="nothing" selected`)
}

var invalidField = regexp.MustCompile(`name="(\w+)"[^>]* aria-invalid="true"`)

// mustReject checks that a form marks the given field as invalid, and no other.
func (p reply) mustReject(tb testing.TB, field string) {
	tb.Helper()
	marked := invalidField.FindAllStringSubmatch(p.text, -1)
	if len(marked) != 1 || marked[0][1] != field {
		tb.Errorf("invalid fields = %q, want only %s:\n%s", marked, field, p.text)
	}
}

func TestBadAnswerIsRejectedAtItsField(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	for _, tt := range []struct{ name, field, value string }{
		{"year with two digits", "at", "0027-01-04"},
		{"year with five digits", "at", "20260-01-04"},
		{"future", "at", "2200-01-04"},
		{"impossible day", "at", "2026-02-30"},
		{"unknown country", "country", "XX"},
		{"version zero", "notice_version", "0"},
		{"fractional version", "notice_version", "1.5"},
		{"huge version", "notice_version", "4294967296"},
		{"source with too many bytes", "source", strings.Repeat("ä", 200)},
		{"proof with an address", "proof", "mail of " + anna},
		{"proof with too many bytes", "proof", strings.Repeat("ä", 300)},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			b := open(t, c)
			page := b.uploadAll([2]string{"list.csv", listWithQuestions})
			good, bad := answerEverything(page), answerEverything(page)
			bad.Set(tt.field, tt.value)

			page = b.result(b.post(page.path, http.StatusOK, page.fillIn(bad)))
			page.mustReject(t, tt.field)
			page.mustKeep(t, bad)
			b.get(page.path+"/allowed", http.StatusNotFound)

			page = b.result(b.post(page.path, http.StatusOK, good))
			page.mustHave(t, "2 of 3 people may be written to")
			page.mustLack(t, "aria-invalid")
		})
	}
}

func TestBadAnswerKeepsItsExtensionToOtherLists(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	page := b.uploadAll([2]string{"a.csv", "E-Mail\na@example.org\n"},
		[2]string{"b.csv", "E-Mail\nb@example.org\n"})
	answers := granted("")
	answers.Set("same", "yes")
	answers.Set("at", "0027-01-04")

	page = b.result(b.post(page.path, http.StatusOK, answers))
	page.mustReject(t, "at")
	page.mustHave(t, `id="same" value="yes" checked`)
}

func TestUploadFormKeepsItsAnswers(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	for _, tt := range []struct{ field, file, permission, version string }{
		{"notice_version", "list.csv", "newsletter/post", "0"},
		{"permission", "list.csv", "removed/post", "3"},
		{"file", "", "newsletter/post", "3"},
	} {
		page := b.upload(http.StatusBadRequest, tt.file, twoStatuses, "format", "records",
			"permission", tt.permission, "notice_version", tt.version, "similar_goods", "yes")
		page.mustReject(t, tt.field)
		page.mustHave(t, `value="records" checked`, `value="yes" checked`,
			`value="`+tt.version+`"`)
		if tt.field != "permission" {
			page.mustHave(t, `value="newsletter/post" selected`)
		}
	}
}

func TestFieldsAfterTooLargeFileAreRead(t *testing.T) {
	t.Parallel()
	var body bytes.Buffer
	parts := multipart.NewWriter(&body)
	for range 2 {
		file, _ := parts.CreateFormFile("file", "list.csv")
		file.Write([]byte(twoStatuses))
	}
	parts.WriteField("permission", "newsletter/post")
	parts.Close()
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/lists", &body)
	r.Header.Set("Content-Type", parts.FormDataContentType())

	form, _, err := readUpload(r, len(twoStatuses)-1)
	if !errors.Is(err, errListTooLarge) || form.Get("permission") != "newsletter/post" {
		t.Errorf("readUpload() = %v, %v, want the permission and %v", form, err, errListTooLarge)
	}
}

// TestUnfinishedCheckKeepsTheAnswers stops or fails the check that follows the answers.
func TestUnfinishedCheckKeepsTheAnswers(t *testing.T) {
	t.Parallel()
	for name, isStopped := range map[string]bool{"stopped": true, "failed": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var isFaulty atomic.Bool
			fault := func(ctx context.Context, method string, request, reply any,
				conn *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption) error {
				if !isFaulty.Load() || method != consentv1.PermissionService_Explain_FullMethodName {
					return invoke(ctx, method, request, reply, conn, o...)
				}
				if isStopped {
					<-ctx.Done()
				}
				return errCut
			}
			b := open(t, dial(t, newServer(t, nil),
				client.WithDialOptions(grpc.WithChainUnaryInterceptor(fault))))
			page := b.uploadAll([2]string{"list.csv", listWithQuestions})
			answers := answerEverything(page)

			isFaulty.Store(true)
			running := b.post(page.path, http.StatusOK, answers)
			if isStopped {
				running = b.post(page.path+"/stop", http.StatusOK, nil)
				b.result(running).mustKeep(t, answers)
			}
			page = b.result(running)
			b.get(page.path+"/allowed", http.StatusNotFound)

			isFaulty.Store(false)
			b.result(b.post(page.path, http.StatusOK, page.fillIn(answers))).
				mustHave(t, "2 of 3 people may be written to")
		})
	}
}
