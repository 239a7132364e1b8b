package auth

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/callers"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

// tokenStream is a stream from a local client that sends a token.
type tokenStream struct {
	grpc.ServerStream
	token string
}

func (s tokenStream) Context() context.Context {
	ctx := peer.NewContext(context.Background(), &peer.Peer{Addr: new(net.UnixAddr)})
	return metadata.NewIncomingContext(ctx, metadata.Pairs(tokenHeader, bearerScheme+s.token))
}

// TestTokenRotationLogsNoWarning revokes the token of an open stream. A warning is logged only if
// the client reconnects with the old token.
func TestTokenRotationLogsNoWarning(t *testing.T) {
	path := filepath.Join(t.TempDir(), "callers.yaml")
	setToken := func(token string) {
		text := "callers: {web: {roles: [follow], token_sha256: " + callers.HashToken(token) + "}}"
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	setToken("old")
	file := must[*callers.File](t)(callers.Open(path, callers.Options{}))
	defer file.Close()

	var log strings.Builder
	gate := NewGate(Options{
		Callers: file, Logger: slog.New(slog.NewTextHandler(&log, nil)), Now: time.Now,
	})
	const method = consentv1.WatchService_Watch_FullMethodName
	old := tokenStream{token: "old"}
	call := must[Call](t)(gate.Authorize(old.Context(), method))
	stream := call.Stream(old)

	setToken("new")
	file.Reload()
	if _, err := stream.Recheck(); !errors.Is(err, errUnauthenticated) {
		t.Fatalf("Recheck() = %v, want errUnauthenticated", err)
	}
	must[Call](t)(gate.Authorize(tokenStream{token: "new"}.Context(), method))
	if got := log.String(); strings.Contains(got, "WARN") || !strings.Contains(got, "caller=web") {
		t.Errorf("log = %q, want the caller's name and no warning", got)
	}

	log.Reset()
	if _, err := gate.Authorize(old.Context(), method); !errors.Is(err, errUnauthenticated) {
		t.Errorf("Authorize(old token) = %v, want errUnauthenticated", err)
	}
	if got := log.String(); !strings.Contains(got, "WARN") {
		t.Errorf("log after reusing the old token = %q, want a warning", got)
	}
}
