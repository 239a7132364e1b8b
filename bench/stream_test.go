package bench_test

import (
	"context"
	"errors"
	"testing"

	"github.com/consentd/consentd/client"
)

// BenchmarkSharedStream measures checks from 64 callers that share the SDK's stream to a sidecar.
// The baselines are the same checks as unary calls, and a stream to an empty handler. Unix sockets
// and TCP are compared separately.
func BenchmarkSharedStream(b *testing.B) {
	const callers = 64
	for _, network := range []string{"unix", "tcp"} {
		b.Run(network, func(b *testing.B) {
			target := startSidecarProcess(b)[network]
			shared := dialSDK(b, target).checks(b, "stream/s", callers)
			b.Run("unary", func(b *testing.B) {
				pairs(
					b, shared,
					dialSDK(b, target, client.WithUnaryCalls()).checks(b, "unary/s", callers),
				)
			})
			if network == "unix" {
				b.Run("empty", func(b *testing.B) {
					pairs(
						b, shared,
						dialSDK(b, startEmptyProcess(b), client.WithoutWaiting()).checks(
							b, "empty/s", callers,
						),
					)
				})
			}
		})
	}
}

// sdk wraps a Go SDK client and the subject IDs to check.
type sdk struct {
	*client.Client
	ids []string
}

func dialSDK(b *testing.B, target string, options ...client.Option) sdk {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), waitTimeout)
	defer cancel()
	c, err := client.Dial(ctx, target, options...)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(c.Close)
	return sdk{c, subjectIDs()}
}

// checks returns a benchmark side in which each caller sends checks sequentially.
func (s sdk) checks(b *testing.B, unit string, callers int) side {
	ctx := context.Background()
	return side{unit, func() float64 {
		return rate(b, callers, func(_, number int) error {
			answer, err := s.Check(
				ctx, client.Question{Subject: s.ids[number%len(s.ids)], Permission: permission},
			)
			if err == nil && answer.Reason == 0 {
				err = errors.New("the answer has no reason")
			}
			return err
		})
	}}
}
