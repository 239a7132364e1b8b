package console

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/consentd/consentd/client"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// faultyLink injects faults between a console and its server. The server has applied a request
// before its response is lost.
type faultyLink struct {
	// replies is the number of an import's responses that arrive before lose is called, once.
	replies atomic.Int64
	lose    atomic.Pointer[func(context.Context) error]
	// lostMethod is a unary method whose responses are lost.
	lostMethod atomic.Value
}

var (
	errBroken = status.Error(codes.Unavailable, "the connection broke") // the SDK retries
	errCut    = status.Error(codes.Canceled, "the connection was cut")  // the SDK gives up
)

// openFaulty returns a console behind a faultyLink, and a direct client for the same server.
func openFaulty(t *testing.T) (*browser, *faultyLink, *client.Client) {
	t.Helper()
	address := newServer(t, nil)
	link := &faultyLink{}
	b := open(t, dial(t, address, client.WithDialOptions(
		grpc.WithChainStreamInterceptor(link.stream), grpc.WithChainUnaryInterceptor(link.unary))))
	return b, link, dial(t, address)
}

// loseReply replaces the response that follows the given number of responses by lose's error.
func (l *faultyLink) loseReply(after int64, lose func(context.Context) error) {
	l.replies.Store(after)
	l.lose.Store(&lose)
}

func (l *faultyLink) unary(ctx context.Context, method string, request, reply any,
	conn *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption) error {
	err := invoke(ctx, method, request, reply, conn, o...)
	if l.lostMethod.Load() == method {
		proto.Reset(reply.(proto.Message))
		return errCut
	}
	return err
}

func (l *faultyLink) stream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn,
	method string, streamer grpc.Streamer, o ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := streamer(ctx, desc, conn, method, o...)
	return faultyStream{stream, l}, err
}

type faultyStream struct {
	grpc.ClientStream
	link *faultyLink
}

func (s faultyStream) RecvMsg(message any) error {
	err := s.ClientStream.RecvMsg(message)
	reply, _ := message.(*consentv1.ImportEventsResponse)
	if isWritten := reply.GetNumber() != 0; !isWritten || s.link.replies.Add(-1) >= 0 {
		return err
	}
	if lose := s.link.lose.Swap(nil); lose != nil {
		return (*lose)(s.Context())
	}
	return err
}

const provenHeader = "Email;Subscribed at;Confirmed at;Method;Source;Proof;Notice version;" +
	"Unsubscribed at\n"

// provenRow returns a row for provenHeader, with a consent at the given time.
func provenRow(id, subscribed, unsubscribed string) string {
	return fmt.Sprintf("%s;%s;%[2]s;web_form;shop;forms/1;3;%s\n", id, subscribed, unsubscribed)
}

// checkAnnaAndOptOuts checks a list with Anna's consent, followed by the given number of opt-outs.
func (b *browser) checkAnnaAndOptOuts(optOuts int) reply {
	b.t.Helper()
	var list strings.Builder
	list.WriteString(provenHeader + provenRow(anna, "2026-07-01T10:00:00Z", ""))
	for i := range optOuts {
		fmt.Fprintf(&list, "p%d@example.org;;;;;;;2026-07-02T10:00:00Z\n", i)
	}
	return b.uploadAll([2]string{"list.csv", list.String()})
}

// preview opens the preview of a part of a checked list.
func (b *browser) preview(result reply, part string) reply {
	b.t.Helper()
	page := b.get(result.path+"/"+part, http.StatusOK)
	if strings.HasSuffix(page.path, "/running") {
		return b.result(page)
	}
	return page
}

func (p reply) mustNotSay(tb testing.TB, texts ...string) {
	tb.Helper()
	for _, text := range texts {
		if strings.Contains(p.text, text) {
			tb.Errorf("page %s contains %q:\n%s", p.path, text, p.text)
		}
	}
}

const (
	saysImported    = "The list is imported"
	saysInterrupted = "rows may have been recorded"
	saysUndone      = "The import is undone"
)

// TestInterruptedImportIsInDoubt checks that no page claims a count, a success or a failure for an
// import that ended while the server had written more than it had acknowledged.
func TestInterruptedImportIsInDoubt(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name      string
		replies   int64
		isStopped bool
	}{
		{"stopped before the first reply", 0, true},
		{"stopped later", 1, true},
		{"cut before the first reply", 0, false},
		{"cut later", 1, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			b, link, c := openFaulty(t)
			result := b.checkAnnaAndOptOuts(600)
			preview := b.preview(result, recordAll)

			isWaiting := make(chan struct{})
			link.loseReply(tt.replies, func(ctx context.Context) error {
				close(isWaiting)
				if tt.isStopped {
					<-ctx.Done()
				}
				return errCut
			})
			running := b.post(preview.path, http.StatusOK, preview.fields())
			<-isWaiting
			if tt.isStopped {
				b.post(result.path+"/stop", http.StatusOK, nil)
			}

			outcome := b.result(running)
			if !mayMail(t, c, anna) {
				t.Fatal("mayMail(anna) after the lost reply = false, want true")
			}
			outcome.mustHave(t, saysInterrupted, "opt-outs may be missing", "/lists/undo?number=")
			outcome.mustNotSay(t, "Nothing was recorded", saysImported, "<dd>")
			outcome.mustNotSay(t, "ended after row", "context canceled")
			outcome.mustHave(t, `href="`+preview.path+`">Record the list again`)

			result = b.get(result.path, http.StatusOK)
			result.mustHave(t, saysInterrupted, "Import this list", "Record these 600 opt-outs")
			result.mustNotSay(t, saysImported)
		})
	}
}

// TestImportSurvivesLostReply checks the result of an import whose rows the SDK sends again. The
// server then reports them as unchanged.
func TestImportSurvivesLostReply(t *testing.T) {
	t.Parallel()
	b, link, c := openFaulty(t)
	preview := b.preview(b.checkAnnaAndOptOuts(2), recordAll)

	link.loseReply(0, func(context.Context) error { return errBroken })
	outcome := b.record(preview)
	if link.lose.Load() != nil {
		t.Fatal("no reply was lost")
	}
	outcome.mustHave(t, saysImported, "opted out</dt><dd>2<")
	outcome.mustNotSay(t, "recorded before")

	b.record(b.askToUndo(outcome)).mustHave(t, saysUndone, "<dd>3</dd>")
	if mayMail(t, c, anna) {
		t.Error("mayMail(anna) after the undo = true, want false")
	}
}

// TestResultFollowsTheServer undoes an import without the console, as 'import --undo' does.
func TestResultFollowsTheServer(t *testing.T) {
	t.Parallel()
	b, link, c := openFaulty(t)
	result := b.checkAnnaAndOptOuts(2)
	outcome := b.record(b.preview(result, recordAll))
	pagesSay := func(want, wrong string) {
		t.Helper()
		for _, path := range []string{result.path, outcome.path} {
			page := b.get(path, http.StatusOK)
			page.mustHave(t, want)
			page.mustNotSay(t, wrong)
		}
	}
	pagesSay(saysImported, saysUndone)

	link.lostMethod.Store(consentv1.RecordService_ListImports_FullMethodName)
	pagesSay("known whether the import still applies", saysImported)
	link.lostMethod.Store("")

	digits := regexp.MustCompile(`number=(\d+)`).FindStringSubmatch(outcome.text)[1]
	number, _ := strconv.ParseUint(digits, 10, 64)
	if _, err := c.UndoImport(t.Context(), number, nil); err != nil {
		t.Fatal(err)
	}
	pagesSay(saysUndone, saysImported)
	b.record(b.preview(result, recordAll)).mustHave(t, saysImported)
}

func TestUndoWithLostReply(t *testing.T) {
	t.Parallel()
	b, link, _ := openFaulty(t)
	question := b.askToUndo(b.record(b.preview(b.checkAnnaAndOptOuts(2), recordAll)))

	link.lostMethod.Store(consentv1.RecordService_UndoImport_FullMethodName)
	undone := b.record(question)
	undone.mustHave(t, saysUndone)
	undone.mustNotSay(t, "<dd>")

	link.lostMethod.Store(consentv1.RecordService_ListImports_FullMethodName)
	b.get(undone.path, http.StatusOK).mustHave(t, "known whether the import is undone")
}

// TestUndoNamesFirstAttempt interrupts an import, uploads the list again, and undoes the second
// import.
func TestUndoNamesFirstAttempt(t *testing.T) {
	t.Parallel()
	b, link, c := openFaulty(t)
	preview := b.preview(b.checkAnnaAndOptOuts(2), recordAll)
	link.loseReply(0, func(context.Context) error { return errCut })
	first := undoLink.FindString(b.record(preview).text)

	second := b.record(b.preview(b.checkAnnaAndOptOuts(2), recordAll))
	undone := b.record(b.askToUndo(second))
	undone.mustHave(t, "still apply", first, "list.csv</bdi>, interrupted")

	b.record(b.askToUndo(undone)).mustNotSay(t, "still apply")
	if mayMail(t, c, anna) {
		t.Error("mayMail(anna) after undoing both attempts = true, want false")
	}
}
