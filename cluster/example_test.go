package cluster_test

import (
	"context"
	"fmt"
	"os"
	"time"
	"uuid"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
)

// A replica that starts in an empty directory forms a single-node cluster.
func ExampleOpen() {
	dir, err := os.MkdirTemp("", "consentd")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	ctx := context.Background()
	node, err := cluster.Open(ctx, cluster.Options{DataDir: dir})
	if err != nil {
		panic(err)
	}
	defer node.Close()
	for node.Ready() != nil {
		<-time.After(10 * time.Millisecond)
	}
	result, err := node.Write(ctx, backend.Write{
		Tenant: "shop", RequestID: backend.RequestID(uuid.NewV7()),
		Events: []event.SubjectEvent{
			{Subject: "anna@example.org", Event: event.Event{Kind: event.Withdrawn}},
		},
	})
	if err != nil {
		panic(err)
	}
	view, err := node.View(ctx, consent.Consistency{AtLeast: result.Revision})
	fmt.Println(result.Effects[0] == event.Applied, view.Revision == result.Revision, err)
	// Output: true true <nil>
}
