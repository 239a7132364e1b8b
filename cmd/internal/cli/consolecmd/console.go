// Package consolecmd implements the console command.
package consolecmd

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"html"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/console"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/timeflag"
	"github.com/consentd/consentd/internal/lib/certs"
	"github.com/consentd/consentd/internal/table/idcell"
	"github.com/spf13/cobra"
)

type consoleFlags struct {
	listen    string
	cert, key string
	zone      timeflag.Timezone
	noBrowser bool
	options   console.Options // populated by flags
}

// NewCommand returns the console command.
func NewCommand(c *cli.Context) *cobra.Command {
	f := &consoleFlags{}
	cmd := &cobra.Command{
		Use:   "console",
		Short: "Open the web console to look up people and check lists",
		Long: `Start the web console and open it in a browser. The console shows who on a mailing
list may be contacted, and what each person may be contacted for and why. It also has forms for
recording events such as an opt-out or a change of address.

By default, the console is reachable only from this machine, and acts as the caller of
--token-file. It runs until you press Ctrl-C.

To share the console, set --tls-cert and --tls-key. Users reach it at the names in the
certificate, sign in with their own token from the callers file, and are limited to that token's
roles.`,
		Example: `  consentd console --addr n1:7433,n2:7433,n3:7433 --token-file me.token
  consentd console --addr n1:7433,n2:7433,n3:7433 --listen 10.0.0.5:7440 \
      --tls-cert console.pem --tls-key console.key`,
		Args: cli.NoArguments,
		RunE: c.WrapRun(func(cmd *cobra.Command, _ []string) error {
			f.options.CommandFlags = connectionFlags(cmd)
			if cmd.Flag("timeout").Changed {
				f.options.AnswerTimeout = c.Timeout
			}
			return runConsole(cmd.Context(), c, f)
		}),
	}

	flags := cmd.Flags()
	flags.StringVar(&f.listen, "listen", "127.0.0.1:0",
		"listen `address` of the console; port 0 picks a free port")
	flags.StringVar(&f.cert, "tls-cert", "",
		"TLS certificate `FILE`, including intermediates; requires every user to sign in")
	flags.StringVar(&f.key, "tls-key", "", "private key `FILE` for --tls-cert")
	flags.Func("timezone",
		"time `zone` of the console, such as Europe/Berlin (default: UTC)", f.zone.Set)
	flags.Func("country",
		"default country `code` for phone numbers, such as DE (default: the console "+
			"asks)", func(code string) error {
			code = strings.ToUpper(strings.TrimSpace(code))
			f.options.Country = code
			if idcell.CallingCode(code) == "" {
				return fmt.Errorf("invalid country code %q: use two letters, such as DE", code)
			}
			return nil
		})
	flags.BoolVar(&f.noBrowser, "no-browser", false, "print the URL instead of opening a browser")
	return cmd
}

// connectionFlags returns the connection flags that were set, for use in suggested commands.
func connectionFlags(cmd *cobra.Command) string {
	var words []string
	for _, name := range []string{"addr", "server-name", "ca", "cert", "cert-key", "token-file"} {
		flag := cmd.Flag(name)
		if !flag.Changed {
			continue
		}

		// Make paths absolute, because the user may run the command from another directory.
		value := flag.Value.String()
		if isPath := name != "addr" && name != "server-name"; isPath {
			if full, err := filepath.Abs(value); err == nil {
				value = full
			}
		}
		words = append(words, "--"+name, cli.Quoted(value))
	}
	return strings.Join(words, " ")
}

// runConsole serves the console until ctx is done.
func runConsole(ctx context.Context, c *cli.Context, f *consoleFlags) error {
	if err := f.validate(); err != nil {
		return err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", f.listen)
	if err != nil {
		return fmt.Errorf("--listen: %w", err)
	}
	defer listener.Close() //nolint:errcheck // the server may have closed it

	options := f.options
	options.Servers = c.Addr
	options.Tenant = c.NamedTenant()
	options.Zone = f.zone.Location
	options.Logger = c.NewLogger(slog.LevelInfo)

	// Without TLS, the console is local and uses a single identity. With TLS, each user signs in.
	if f.cert == "" {
		options.Hosts = []string{listener.Addr().String()}
		if options.Client, err = c.Dial(ctx, ""); err != nil {
			return err
		}
		defer options.Client.Close()
		options.Announce = func(link string) {
			c.Messagef("consentd: sign-in links are single-use. Link for another browser or a "+
				"new session: %s", link)
		}
	} else {
		if c.Credentials.Token != "" {
			return cli.UsageErrorf("--token-file and --tls-cert can't be combined: each user " +
				"signs in with their own token")
		}
		if listener, options.Hosts, err = f.secure(listener, options.Logger); err != nil {
			return cli.UsageErrorf("--tls-cert: %w", err)
		}
		options.SignIn = func(ctx context.Context, token string) (*client.Client, error) {
			return c.Dial(ctx, token)
		}
	}

	pages, err := console.New(options)
	if err != nil {
		return err
	}
	defer pages.Close()
	if options.SignIn != nil {
		if err := requireCallers(ctx, pages, options.Logger); err != nil {
			return err
		}
	}

	return f.servePages(ctx, c, pages, listener)
}

// validate checks that the TLS flags are complete, and that a console without TLS listens only on
// loopback.
func (f *consoleFlags) validate() error {
	if (f.cert == "") != (f.key == "") {
		return cli.UsageErrorf("--tls-cert and --tls-key must be set together")
	}

	at, err := net.ResolveTCPAddr("tcp", f.listen)
	if err != nil {
		return cli.UsageErrorf("--listen: %w", err)
	}
	if f.cert == "" && !at.IP.IsLoopback() {
		return cli.UsageErrorf("other machines can reach %s: set --tls-cert and --tls-key, or "+
			"listen on 127.0.0.1", f.listen)
	}
	return nil
}

// requireCallers returns an error if the server is known to have no callers file.
func requireCallers(ctx context.Context, pages *console.Console, log *slog.Logger) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()

	err := pages.CheckCallers(ctx)
	if errors.Is(err, console.ErrNoCallers) {
		return cli.UsageErrorf("a shared console (--tls-cert) requires authentication: %w", err)
	}

	// Starting without a reachable server is safe, because sign-in requires one.
	if err != nil {
		log.Warn("no server is reachable yet", "error", err)
	}
	return nil
}

// servePages serves the console until the context ends. On a terminal, it opens a browser.
func (f *consoleFlags) servePages(
	ctx context.Context, c *cli.Context, pages *console.Console, listener net.Listener,
) error {
	server := &http.Server{Handler: pages, ReadHeaderTimeout: 10 * time.Second}
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()

	c.Messagef("consentd: the console is at %s (press Ctrl-C to stop)", pages.Link())
	if c.OnTerminal() && !f.noBrowser {
		remove, err := openBrowser(ctx, pages.Link())
		if err != nil {
			c.Messagef("consentd: failed to open a browser (%v): open the link manually", err)
		}
		defer remove()
	}

	select {
	case err := <-served:
		return err
	case <-ctx.Done():
	}

	const grace = 5 * time.Second
	stopping, cancel := context.WithTimeout(context.WithoutCancel(ctx), grace)
	defer cancel()
	return server.Shutdown(stopping)
}

// secure wraps the listener in TLS, and returns the certificate's host names. Renewed certificates
// are reloaded, but new host names require a restart.
func (f *consoleFlags) secure(
	listener net.Listener, log *slog.Logger,
) (secured net.Listener, hosts []string, err error) {
	store, err := certs.Open(certs.Options{
		Files:      certs.Files{Cert: f.cert, Key: f.key},
		Logger:     log,
		Now:        time.Now,
		PrivateKey: true,
	})
	if err != nil {
		return nil, nil, err
	}
	_, port, _ := net.SplitHostPort(listener.Addr().String()) // TCP addresses always parse
	leaf := store.Current().Chain[0]
	names := leaf.DNSNames
	for _, ip := range leaf.IPAddresses {
		names = append(names, ip.String())
	}
	for _, name := range names {
		hosts = append(hosts, net.JoinHostPort(name, port))
		if port == "443" { // browsers omit the default port
			hosts = append(hosts, name)
		}
	}
	return tls.NewListener(listener, &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: []string{"h2", "http/1.1"},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			store.Refresh()
			return &store.Current().Certificate, nil
		},
	}), hosts, nil
}

// openBrowser opens link in the browser. The link contains a secret, and process arguments are
// visible to all local users, so it is passed in a file that only the current user can read.
func openBrowser(ctx context.Context, link string) (remove func(), err error) {
	dir, err := os.MkdirTemp("", "consentd-console-")
	if err != nil {
		return func() {}, err
	}
	remove = func() { os.RemoveAll(dir) } //nolint:errcheck // a temporary file
	page := filepath.Join(dir, "open.html")
	text := `<!doctype html><meta http-equiv="refresh" content="0; url=` + html.EscapeString(link) + `">`
	if err := os.WriteFile(page, []byte(text), 0o600); err != nil {
		return remove, err
	}
	command := []string{"xdg-open"}
	switch runtime.GOOS {
	case "darwin":
		command = []string{"open"}
	case "windows":
		command = []string{"rundll32", "url.dll,FileProtocolHandler"}
	}
	return remove, exec.CommandContext(ctx, command[0], append(command[1:], page)...).Start()
}
