package console

import (
	"context"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/consentd/consentd/client"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// oldServerClient returns a client whose responses lack the fields with which a server confirms
// that an answer is complete.
func oldServerClient(t *testing.T) *client.Client {
	t.Helper()
	clearFields := func(ctx context.Context, method string, request, reply any,
		conn *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption) error {
		err := invoke(ctx, method, request, reply, conn, o...)
		switch reply := reply.(type) {
		case *consentv1.ExplainResponse:
			reply.WithLinkedIds = false
		case *consentv1.PutPolicyResponse:
			reply.AllParametersCompared = false
		case *consentv1.ListImportsResponse:
			reply.AllChecksCompared = false
		case *consentv1.WriteEventsResponse:
			if compared := reply.GetComparison(); compared != nil {
				compared.AllChecksCompared = false
			}
		}
		return err
	}
	return dial(t, newServer(t, nil),
		client.WithDialOptions(grpc.WithChainUnaryInterceptor(clearFields)))
}

const oldServerTitle = "The server is too old for this page"

func TestOldServerShowsNoPerson(t *testing.T) {
	t.Parallel()
	c := oldServerClient(t)
	write(t, c, grant(time.Hour, "newsletter/email"))
	b := open(t, c)

	page := b.post("/people", http.StatusNotImplemented, url.Values{"subject": {anna}})
	form := page.path + "/record/object"
	page.mustHave(t, oldServerTitle, `href="`+form+`"`)
	b.get(form, http.StatusOK)
}

func TestOldServerPreviewsNoPolicy(t *testing.T) {
	t.Parallel()
	stricter := strings.Replace(testPolicy, "email: {}", "email: {double_opt_in: true}", 1)
	open(t, oldServerClient(t)).
		post("/policy/try", http.StatusNotImplemented, url.Values{"document": {stricter}}).
		mustHave(t, oldServerTitle)
}

// TestOldServerPreviewsNoImport checks that a list's opt-outs can still be recorded, and that
// neither the import nor its undo shows counts that may be too low.
func TestOldServerPreviewsNoImport(t *testing.T) {
	t.Parallel()
	b := open(t, oldServerClient(t))
	list := b.uploadAll([2]string{"list.csv", twoStatuses})

	preview := b.result(b.get(list.path+"/refusals", http.StatusOK))
	preview.mustHave(t, "Some answers aren&#39;t known")

	recorded := b.record(preview)
	link := undoLink.FindStringSubmatch(recorded.text)
	if link == nil {
		t.Fatalf("page has no undo link:\n%s", recorded.text)
	}
	b.get(link[1], http.StatusNotImplemented).mustHave(t, oldServerTitle)
}
