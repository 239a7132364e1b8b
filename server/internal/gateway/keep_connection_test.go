package gateway

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/transport"
)

// fixedHealth is a Services stub that only reports its health.
type fixedHealth struct {
	Services
	isServing bool
}

func (h fixedHealth) IsServing(context.Context) bool { return h.isServing }
func (fixedHealth) IsStopping() bool                 { return false }

func TestOnlyHealthyServerKeepsConnections(t *testing.T) {
	otherCluster := rpcerror.WithFlag(rpcerror.Status(consent.ErrNotReady), "other_cluster").Err()
	senders := map[string]func(*call, error){
		"response":    (*call).end,
		"status line": (*call).writeStatusLine,
		"streamed check": func(c *call, err error) {
			c.SendMsg(&wire.Answers{List: []wire.Answer{{Status: rpcerror.Status(err).Proto()}}})
		},
	}

	for _, tt := range []struct {
		err       error
		isServing bool
		wantMark  bool
		wantText  string
	}{
		{consent.ErrNotReady, true, true, "NOT_READY"},
		{consent.ErrNotWritten, true, true, "NOT_WRITTEN"},
		{consent.ErrRestoring, true, true, "retry_delay"},
		{otherCluster, true, true, "other_cluster"},
		{consent.ErrNotReady, false, false, "NOT_READY"},
		{consent.ErrNotWritten, false, false, "NOT_WRITTEN"},
		{consent.ErrStale, true, false, "STALE"},
		{consent.ErrOverloaded, true, false, "OVERLOADED"},
	} {
		for name, send := range senders {
			w := httptest.NewRecorder()
			send(&call{
				method: transport.Method{ServerStreams: true}, ctx: t.Context(), w: w,
				conn: http.NewResponseController(w), services: fixedHealth{isServing: tt.isServing},
			}, tt.err)

			got := strings.ReplaceAll(w.Body.String(), " ", "")
			isMarked := strings.Contains(got, `"keep_connection":"true"`)
			if isMarked != tt.wantMark || !strings.Contains(got, tt.wantText) {
				t.Errorf("%s (serving: %t) = %s, want %s with keep_connection: %t",
					name, tt.isServing, got, tt.wantText, tt.wantMark)
			}
		}
	}
}
