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
	"github.com/consentd/consentd/internal/address"
)

// NewReadyCommand returns the command ready.
func NewReadyCommand(c *cli.Context) *cobra.Command {
	opsListen := ""
	cmd := &cobra.Command{
		Use: "ready [ADDR]", Short: "Check whether a server is ready, for health checks of containers",
		Long: `Ask the server with the address ADDR of --ops-listen whether its data is fresh. The exit code is 0 if it
is, and else 1, with the reason. Without ADDR, it is the server with the same settings. The
health check of an image doesn't see the container's arguments: set CONSENTD_OPS_LISTEN or CONSENTD_CONFIG there.`,
		Example: "  consentd ready 127.0.0.1:7434", Args: cobra.MaximumNArgs(1),
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			return CheckReady(cmd.Context(), append(args, opsListen)[0])
		}),
	}
	cmd.Flags().StringVar(&opsListen, opsFlag, defaultOps, "the address, as a setting")
	return cmd
}

// CheckReady returns why the server with an --ops-listen address isn't ready, or nil.
func CheckReady(ctx context.Context, opsListen string) error {
	at, err := address.Parse(opsListen)
	if err != nil {
		return cli.UsageErrorf("%w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	network, target := "tcp", at.String()
	if at.Socket != "" {
		network, target = "unix", at.Socket
	}
	asker := http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, target)
		},
		//nolint:gosec // it sends nothing, and its certificate may name the host alone
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true,
	}}

	// A server with TLS answers a request over HTTP with 400.
	for _, scheme := range []string{"http", "https"} {
		r, _ := http.NewRequestWithContext(ctx, http.MethodGet, scheme+"://consentd/readyz", nil)
		reply, err := asker.Do(r)
		if err != nil {
			return fmt.Errorf("no server answers at %s: %w", opsListen, errors.Unwrap(err))
		}

		text, _ := io.ReadAll(io.LimitReader(reply.Body, 4<<10)) // the status says enough
		reply.Body.Close()                                       //nolint:errcheck // it was read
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
