package interleave

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/lib/localserver"
	"github.com/consentd/consentd/internal/test/testnet"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Consentd is a single replica with default options and the example shop's policy.
type Consentd struct {
	People  *People
	Socket  string // gRPC target for the replica's Unix socket
	Address string
	PID     int
}

// StartConsentd builds this checkout and starts a replica that holds the subjects. The calling
// benchmark must run two directories below the repository root.
func StartConsentd(b *testing.B, p *People) Consentd {
	b.Helper()
	dir := shortDir(b)
	c := Consentd{
		People:  p,
		Socket:  "unix://" + filepath.Join(dir, "s"),
		Address: testnet.FreeAddress(b),
	}

	binary := filepath.Join(dir, "consentd")
	out, err := exec.CommandContext(
		b.Context(), "go", "-C", "../..", "build", "-buildvcs=false", "-o", binary,
		"./cmd/consentd",
	).CombinedOutput()
	if err != nil {
		b.Fatalf("consentd can't be built: %v\n%s", err, out)
	}

	server := localserver.NewConsentd(
		dir, "consentd", binary, "serve", "--data-dir", filepath.Join(dir, "data"),
		"--listen", c.Socket, "--listen", c.Address, "--ops-listen", "127.0.0.1:0",
		"--policy", "../../examples/shop/policy.yaml",
	)
	if err := server.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { server.Kill() })
	if err := server.WaitReady(b.Context()); err != nil {
		b.Fatal(err)
	}
	c.PID = server.PID()

	c.writeConsents(b)
	return c
}

// writeConsents writes a confirmed consent for each allowed subject, in about 10 s per million.
func (c Consentd) writeConsents(b *testing.B) {
	b.Helper()
	conn, err := grpc.NewClient(c.Socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close() //nolint:errcheck // all writes were confirmed

	ctx, cancel := context.WithTimeout(b.Context(), 5*time.Minute)
	defer cancel()

	const peoplePerRequest = 500
	at := time.Now().Add(-time.Hour)
	scope := &consentv1.Scope{Permissions: []string{checkedPermission}}
	records := consentv1.NewRecordServiceClient(conn)
	for from := 0; from < len(c.People.IDs); from += peoplePerRequest {
		request := &consentv1.WriteEventsRequest{}
		for n := from; n < min(from+peoplePerRequest, len(c.People.IDs)); n++ {
			if !Allowed(n) {
				continue
			}
			request.Events = append(request.Events, &consentv1.Event{
				Subject:    c.People.IDs[n],
				Kind:       consentv1.EventKind_EVENT_KIND_GRANTED,
				OccurredAt: timestamppb.New(at),
				Scope:      scope,
				Evidence: &consentv1.Evidence{
					NoticeVersion: 3,
					Method:        consentv1.Method_METHOD_WEB_FORM,
					Source:        "bench",
					Reference:     "forms/1",
				},
			}, &consentv1.Event{
				Subject:    c.People.IDs[n],
				Kind:       consentv1.EventKind_EVENT_KIND_CONFIRMED,
				OccurredAt: timestamppb.New(at.Add(time.Minute)),
				Scope:      scope,
			})
		}

		if _, err := records.WriteEvents(ctx, request); err != nil {
			b.Fatal(err)
		}
	}
}

// SDK checks through the Go SDK. All callers share a stream.
func (c Consentd) SDK(b *testing.B, target string, options ...client.Option) Side {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), time.Minute)
	defer cancel()
	sdk, err := client.Dial(ctx, target, options...)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(sdk.Close)
	always := context.Background()
	return Side{
		AtOnce: 1,
		Ask: func(_ int, subjects []int, allowed []bool) error {
			answer, err := sdk.Check(
				always,
				client.Question{Subject: c.People.IDs[subjects[0]], Permission: checkedPermission},
			)
			allowed[0] = answer.Allowed
			return err
		},
	}
}

// Checks wraps the generated gRPC client. All callers share one connection.
type Checks struct {
	consentv1.PermissionServiceClient
	People *People
}

// Dial returns a client for target, which connects lazily.
func Dial(tb testing.TB, target string, p *People) Checks {
	tb.Helper()
	conn, err := grpc.NewClient(target, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = conn.Close() })
	return Checks{consentv1.NewPermissionServiceClient(conn), p}
}

// Unary sends one check per call.
func (c Checks) Unary() Side {
	ctx := context.Background()
	return Side{
		AtOnce: 1,
		Ask: func(_ int, subjects []int, allowed []bool) error {
			reply, err := c.Check(ctx, &consentv1.CheckRequest{
				Subject:     c.People.IDs[subjects[0]],
				Permissions: []string{checkedPermission},
			})
			if err != nil {
				return err
			}
			allowed[0], err = allows(reply.GetResults())
			return err
		},
	}
}

// Batch returns a Side that sends BatchCheck calls of the given size.
func (c Checks) Batch(atOnce int) Side {
	ctx := context.Background()
	return Side{
		AtOnce: atOnce,
		Ask: func(_ int, subjects []int, allowed []bool) error {
			request := &consentv1.BatchCheckRequest{Permissions: []string{checkedPermission}}
			for _, n := range subjects {
				request.Questions = append(
					request.Questions, &consentv1.CheckQuestion{Subject: c.People.IDs[n]},
				)
			}
			reply, err := c.BatchCheck(ctx, request)
			if err != nil {
				return err
			}
			if len(reply.GetItems()) != len(subjects) {
				return fmt.Errorf("%d items, want %d", len(reply.GetItems()), len(subjects))
			}
			for i, item := range reply.GetItems() {
				if allowed[i], err = allows(item.GetResults()); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

// allows returns the decision of a single-answer response.
func allows(results []*consentv1.CheckResult) (bool, error) {
	if len(results) != 1 || results[0].GetAnswer() == nil {
		return false, fmt.Errorf("expected one result, got %v", results)
	}
	return results[0].GetAnswer().GetAllowed(), nil
}

// Start runs program for the duration of the benchmark, and waits until it listens on address.
func Start(tb testing.TB, network, address, program string, args ...string) *localserver.Process {
	tb.Helper()
	p := localserver.New(tb.TempDir(), filepath.Base(program), program, args...)
	if err := p.Start(); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { p.Kill() })
	if err := p.Wait(tb.Context(), func() bool {
		conn, err := (&net.Dialer{}).DialContext(tb.Context(), network, address)
		if err == nil {
			_ = conn.Close()
		}
		return err == nil
	}); err != nil {
		tb.Fatal(err)
	}
	return p
}

// shortDir returns a temporary directory for Unix sockets, whose paths are limited to about 100
// bytes.
func shortDir(tb testing.TB) string {
	tb.Helper()
	dir, err := os.MkdirTemp("", "turns")
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}
