package server

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/durationpb"
)

func TestChangesAreAuditedAtEveryLogLevel(t *testing.T) {
	log := new(safeText)
	r := newRig(t, withCallers(t), func(o *Options) {
		o.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelError}))
	})
	ctx := background(t)

	must[*consentv1.PutPolicyResponse](t)(r.policies.PutPolicy(as(ctx, "policy"),
		&consentv1.PutPolicyRequest{Document: withoutSignals()}))
	must[*consentv1.SetMaxStalenessResponse](t)(r.cluster.SetMaxStaleness(as(ctx, "operate"),
		&consentv1.SetMaxStalenessRequest{MaxStaleness: durationpb.New(47 * time.Second)}))
	must[*consentv1.UndoImportResponse](t)(r.records.UndoImport(as(ctx, "record"),
		&consentv1.UndoImportRequest{Number: 7}))

	for _, want := range []string{
		"PutPolicy caller=policy tenant=default version=2 changed=true",
		"SetMaxStaleness caller=operate max_staleness=47s",
		"number=7 caller=record tenant=default",
	} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("log = %s, want it to contain %q", log.String(), want)
		}
	}
}
