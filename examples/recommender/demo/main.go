// Demo starts consentd and the shop locally, shows the pages that visitors get before and after an
// opt-out, and measures their latency. It removes its files when it exits.
package main

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"io"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/examples/internal/demo"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

type options struct {
	consentd, shop, policy string
	visitors, withdrawals  int
	duration               time.Duration
}

func main() {
	var o options
	flag.StringVar(&o.consentd, "consentd", "bin/consentd", "path of the consentd binary")
	flag.StringVar(&o.shop, "shop", "bin/recommender", "path of the shop's binary")
	flag.StringVar(&o.policy, "policy", "examples/shop/policy.yaml", "policy file")
	flag.IntVar(&o.visitors, "visitors", 1_000, "number of visitors in the measurement")
	flag.IntVar(&o.withdrawals, "withdrawals", 100, "number of visitors who withdraw consent")
	flag.DurationVar(&o.duration, "duration", 6*time.Second, "duration of the measurement")
	flag.Parse()
	demo.Main(func(ctx context.Context, out io.Writer) error { return run(ctx, o, out) })
}

func run(ctx context.Context, o options, out io.Writer) (err error) {
	servers, err := demo.NewServers()
	if err != nil {
		return err
	}
	defer func() { err = servers.Close(err) }()

	visitors := make([]string, o.visitors)
	events := []*consentv1.Event{consent("ben"), consent("dora")}
	for i := range visitors {
		visitors[i] = fmt.Sprintf("visitor-%d", i+1)
		events = append(events, consent(visitors[i]))
	}
	replica, addr, err := servers.StartReplica(ctx, o.consentd, o.policy, events)
	if err != nil {
		return err
	}
	ctx = replica.Running
	office, err := client.Dial(ctx, addr)
	if err != nil {
		return err
	}
	defer office.Close()

	socket := servers.Socket("sidecar")
	sidecar, err := servers.Start(ctx, o.consentd, "sidecar", "--upstream", addr,
		"--listen", socket, "--ops-listen", "127.0.0.1:0", "--log-level", "warn")
	if err != nil {
		return err
	}
	shop, err := servers.StartHTTP(ctx, o.shop, "--addr", socket)
	if err != nil {
		return err
	}
	cachingShop, err := servers.StartHTTP(ctx, o.shop, "--addr", addr, "--near-cache", "16777216")
	if err != nil {
		return err
	}

	s := story{shop: &browser{shop.URL}, office: office, out: out}
	if err := s.tell(sidecar.Running); err != nil {
		return err
	}
	if err := s.measure(sidecar.Running, &browser{cachingShop.URL}, visitors, o); err != nil {
		return err
	}
	sidecar.Stop()
	return s.end(ctx)
}

// scope lists the permissions that the shop checks.
var scope = &consentv1.Scope{Permissions: []string{"recommendations/web", "ad_personalization/web"}}

// consent returns a consent event for a visitor who opted in before the demo starts.
func consent(visitor string) *consentv1.Event {
	return &consentv1.Event{
		Subject: visitor,
		Kind:    consentv1.EventKind_EVENT_KIND_GRANTED,
		Scope:   scope,
		Evidence: &consentv1.Evidence{
			NoticeVersion: 3,
			Method:        consentv1.Method_METHOD_WEB_FORM,
			Source:        "privacy page",
			Reference:     "forms/" + rand.Text(),
		},
	}
}
