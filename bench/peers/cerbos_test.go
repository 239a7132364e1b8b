package peers

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	effectv1 "github.com/cerbos/cerbos/api/genpb/cerbos/effect/v1"
	enginev1 "github.com/cerbos/cerbos/api/genpb/cerbos/engine/v1"
	requestv1 "github.com/cerbos/cerbos/api/genpb/cerbos/request/v1"
	svcv1 "github.com/cerbos/cerbos/api/genpb/cerbos/svc/v1"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/consentd/consentd/bench/internal/interleave"
	"github.com/consentd/consentd/internal/test/testnet"
)

const cerbosPolicy = `apiVersion: api.cerbos.dev/v1
resourcePolicy:
  resource: person
  version: default
  rules:
    - actions: [newsletter]
      effect: EFFECT_ALLOW
      roles: [application]
      condition:
        match:
          expr: R.attr.consented
`

// cerbos is a client for Cerbos, which stores policies but no subject data. A real caller would
// read the consent from its own database and send it with each request. The benchmark excludes that
// lookup.
type cerbos struct {
	svcv1.CerbosServiceClient
	people *interleave.People
}

func startCerbos(ctx context.Context, b *testing.B, people *interleave.People) peer {
	b.Helper()
	policies := b.TempDir()
	if err := os.WriteFile(
		filepath.Join(policies, "person.yaml"), []byte(cerbosPolicy), 0o600,
	); err != nil {
		b.Fatal(err)
	}
	address := testnet.FreeAddress(b)
	// Audit logs, traces and payload logs are off by default:
	// https://docs.cerbos.dev/cerbos/latest/configuration/
	server := interleave.Start(b, "tcp", address, cerbosModule.build(ctx, b), "server",
		"--log-level=error",
		"--set=server.grpcListenAddr="+address,
		"--set=server.httpListenAddr="+testnet.FreeAddress(b), "--set=server.metricsEnabled=false",
		// https://docs.cerbos.dev/cerbos/latest/configuration/storage#disk-driver
		"--set=storage.driver=disk", "--set=storage.disk.directory="+policies,
		"--set=storage.disk.watchForChanges=false",
		// https://docs.cerbos.dev/cerbos/latest/configuration/telemetry
		"--set=telemetry.disabled=true")
	c := cerbos{svcv1.NewCerbosServiceClient(dial(b, address)), people}
	// The client library wraps the generated client.
	return peer{"cerbos", server.PID(), map[string]interleave.Side{
		"check": c.ask(ctx, 1), "batch": c.ask(ctx, batch), "client": c.ask(ctx, 1),
	}}
}

// ask returns a Side that sends atOnce checks per call. Cerbos has no separate RPC for a single
// check.
func (c cerbos) ask(ctx context.Context, atOnce int) interleave.Side {
	application := &enginev1.Principal{Id: "mailer", Roles: []string{"application"}}
	return interleave.Side{AtOnce: atOnce, Ask: func(_ int, subjects []int, allowed []bool) error {
		request := &requestv1.CheckResourcesRequest{Principal: application}
		for _, n := range subjects {
			consented := structpb.NewBoolValue(interleave.Allowed(n))
			request.Resources = append(
				request.Resources, &requestv1.CheckResourcesRequest_ResourceEntry{
					Actions: []string{purpose}, Resource: &enginev1.Resource{
						Kind: "person", Id: c.people.IDs[n],
						Attr: map[string]*structpb.Value{"consented": consented},
					},
				},
			)
		}
		reply, err := c.CheckResources(ctx, request)
		if err != nil {
			return err
		}
		if len(reply.GetResults()) != len(subjects) {
			return fmt.Errorf("CheckResources() returned %d results, want %d",
				len(reply.GetResults()), len(subjects))
		}
		for i, result := range reply.GetResults() {
			allowed[i] = result.GetActions()[purpose] == effectv1.Effect_EFFECT_ALLOW
		}
		return nil
	}}
}
