package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/api/serveraddr"
)

// NewReadyCommand returns the ready command.
func NewReadyCommand(c *cli.Context) *cobra.Command {
	opsListen := ""
	cmd := &cobra.Command{
		Use:   "ready [ADDR]",
		Short: "Check whether a server is ready, for container health checks",
		Long: `Check whether a server is ready, which means that its data is fresh. The command
exits with 0 if it is. Otherwise, it prints the reason and exits with 1.

ADDR is the server's --ops-listen address. If you omit it, the address is taken from the same
configuration that the server reads. An image's health check can't see the container's arguments,
so set CONSENTD_OPS_LISTEN or CONSENTD_CONFIG in the container.`,
		Example: "  consentd ready 127.0.0.1:7434",
		Args:    cobra.MaximumNArgs(1),
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			return CheckReady(cmd.Context(), append(args, opsListen)[0])
		}),
	}
	cmd.Flags().StringVar(&opsListen, opsFlag, defaultOps, "address to check if ADDR is omitted")
	return cmd
}

// CheckReady queries /readyz at an --ops-listen address, and returns nil if the server is ready.
func CheckReady(ctx context.Context, opsListen string) error {
	at, err := serveraddr.Parse(opsListen)
	if err != nil {
		return cli.UsageErrorf("%w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	network, target := "tcp", at.String()
	if at.Socket != "" {
		network, target = "unix", at.Socket
	}
	probe := http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, target)
		},
		// No secrets are sent, and the certificate may not cover loopback.
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true},
		DisableKeepAlives: true,
	}}

	// Try HTTP first. A TLS server responds with 400, in which case retry over HTTPS.
	for _, scheme := range []string{"http", "https"} {
		r, _ := http.NewRequestWithContext(ctx, http.MethodGet, scheme+"://consentd/readyz", nil)
		reply, err := probe.Do(r)
		if err != nil {
			return fmt.Errorf("failed to connect to %s: %w", opsListen, errors.Unwrap(err))
		}

		text, _ := io.ReadAll(io.LimitReader(reply.Body, 4<<10)) // the body is optional
		reply.Body.Close()                                       //nolint:errcheck // read-only
		switch {
		case reply.StatusCode == http.StatusOK:
			return nil
		case reply.StatusCode != http.StatusBadRequest:
			return errors.New(strings.TrimSpace(string(text)))
		}
	}
	return fmt.Errorf("the server at %s isn't consentd: use the address of --%s", opsListen,
		opsFlag)
}
