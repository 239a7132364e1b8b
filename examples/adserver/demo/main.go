// Demo starts consentd and the ad server locally, sends synthetic bid requests, and prints the
// personal data that bidders received and the check latency. It removes its files when it exits.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"

	"github.com/consentd/consentd/examples/internal/demo"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

type options struct {
	consentd, adserver, policy string
	requests, people           int
	seed                       uint64
}

func main() {
	var o options
	flag.StringVar(&o.consentd, "consentd", "bin/consentd", "path of the consentd binary")
	flag.StringVar(&o.adserver, "adserver", "bin/adserver", "path of the ad server's binary")
	flag.StringVar(&o.policy, "policy", "examples/adserver/policy.yaml", "policy file")
	flag.IntVar(&o.requests, "requests", 10_000, "number of bid requests")
	flag.IntVar(&o.people, "people", 2_000, "number of simulated people")
	flag.Uint64Var(&o.seed, "seed", 1, "random seed for the people and requests")
	flag.Parse()
	demo.Main(func(ctx context.Context, out io.Writer) error { return run(ctx, o, out) })
}

func run(ctx context.Context, o options, out io.Writer) (err error) {
	servers, err := demo.NewServers()
	if err != nil {
		return err
	}
	defer func() { err = servers.Close(err) }()

	random := rand.New(rand.NewPCG(o.seed, 0))
	people := population(random, o.people)
	var events []*consentv1.Event // consent choices made before the first ad request
	for i := range people {
		if p := &people[i]; p.answer.record != nil {
			events = append(events, p.answer.record(p)...)
		}
	}

	policy, err := policyWithVendors(ctx, o, servers.Dir)
	if err != nil {
		return err
	}
	replica, addr, err := servers.StartReplica(ctx, o.consentd, policy, events)
	if err != nil {
		return err
	}

	views := make([]view, o.requests) // page views by random people
	for i := range views {
		p := &people[random.IntN(len(people))]
		views[i] = view{p, p.request(random, i)}
	}

	bidders := filepath.Join(servers.Dir, "bidders.json")
	if err := os.WriteFile(bidders, biddersFile(), 0o600); err != nil {
		return err
	}
	adserver, err := servers.StartHTTP(replica.Running, o.adserver, "--addr", addr,
		"--bidders", bidders)
	if err != nil {
		return err
	}
	return show(adserver.Running, adserver.URL, views, out)
}

// biddersFile returns the bidder list as JSON. The last bidder has no Global Vendor List id.
func biddersFile() []byte {
	list := make([]map[string]any, bidderCount)
	for i := range list {
		list[i] = map[string]any{"name": fmt.Sprintf("Bidder %d", i+1)}
		if i < withIDs {
			list[i]["vendor"] = (i + 1) * vendorsPerBidder
		}
	}
	return toJSON(list)
}
