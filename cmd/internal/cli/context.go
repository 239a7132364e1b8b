// Package cli has what commands share: the streams and flags of a run, connections, and output.
package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"regexp"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"
	"google.golang.org/grpc/grpclog"

	"github.com/consentd/consentd/internal/logs"
)

// Process holds the streams, environment and version of the process. Tests replace them.
type Process struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Environ        func() []string
	Version        Version
}

// OnTerminal reports whether standard error is a terminal.
func (p Process) OnTerminal() bool { return IsTerminal(p.Stderr) }

// IsTerminal reports whether a stream is a terminal.
func IsTerminal(stream any) bool {
	if queue, ok := stream.(*logs.Queue); ok {
		stream = queue.Output()
	}
	file, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// The defaults of --addr and --tenant.
const (
	DefaultAddr   = "127.0.0.1:7433"
	DefaultTenant = "default"
)

// Context is one run of the command line, with the flags that all commands share.
type Context struct {
	Process
	Args          []string // the command line, without the name of the program
	Addr          string
	TenantSetting string // from the flag, the environment or a file; empty for none
	Timeout       time.Duration
	Format        Format
	Config        string

	Credentials  ClientCredentials
	WriteTimeout time.Duration // of the SDK; 0 for its default

	hostsChecked bool         // Servers has looked up the hosts of --addr
	mixed        *atomic.Bool // --addr has two clusters, or a clone; shared by copies

	argsValid bool // the arguments are valid, and the command itself runs
}

// AddFlags adds the flags that all commands share.
func (c *Context) AddFlags(flags *pflag.FlagSet) {
	flags.StringVar(&c.Addr, "addr", DefaultAddr,
		"comma-separated server addresses, each host:port or unix:///path")
	flags.StringVar(&c.TenantSetting, "tenant", "", "tenant (company or brand) to use")
	flags.Lookup("tenant").DefValue = DefaultTenant // for the help
	flags.DurationVar(&c.Timeout, "timeout", 10*time.Second,
		"timeout for each request, such as 500ms or 1m")
	flags.StringVar(&c.Credentials.files.CA, "ca", "",
		"verify the server's TLS certificate with the CAs in this PEM `FILE`")
	flags.StringVar(&c.Credentials.files.Cert, "cert", "",
		"authenticate with the client certificate in this PEM `FILE` (mTLS)")
	flags.StringVar(&c.Credentials.files.Key, "cert-key", "",
		"PEM `FILE` with the private key for --cert")
	flags.StringVar(&c.Credentials.files.ServerName, "server-name", "",
		"`NAME` to expect in the server's certificate (default: the host of --addr)")
	flags.StringVar(&c.Credentials.Token, "token-file", "",
		"`FILE` with the bearer token for authentication; enables TLS for remote servers")
	c.Format = FormatTable
	flags.VarP(&c.Format, "output", "o", "output format: table, json, yaml or ndjson")
}

// RunE is the RunE function of a cobra command.
type RunE func(cmd *cobra.Command, args []string) error

// WrapRun sets argsValid when the command itself starts. Earlier errors count as wrong usage. Their
// types don't show that: cobra returns plain errors for missing and exclusive flags.
func (c *Context) WrapRun(f RunE) RunE {
	return func(cmd *cobra.Command, args []string) error {
		c.argsValid = true
		return f(cmd, args)
	}
}

// Run runs one command line and returns its exit code.
func Run(ctx context.Context, newRoot func(*Context) *cobra.Command, args []string, p Process) int {
	c := &Context{Process: p, Args: args, mixed: new(atomic.Bool)}
	root := newRoot(c)
	root.SetArgs(args)
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil && ctx.Err() == nil && c.mixed.Load() {
		err = errors.New("the command may have used the wrong server: correct --addr, and repeat it")
	}
	code := c.Report(cmd, err)
	if queue, ok := c.Stderr.(*logs.Queue); ok {
		queue.Flush()
	}
	return code
}

// Main runs the command line of the process. SIGTERM, Ctrl-C and a closed terminal cancel the
// context for a graceful shutdown. After that, SIGTERM and Ctrl-C have their default effect, so a
// second one ends the process at once.
//
// Any other SIGHUP has no effect: files are read again when they change.
//
// A crash ends the process by SIGABRT. Go's exit code for it would be ExitUsage, after which nobody
// starts a server again.
func Main(newRoot func(*Context) *cobra.Command, v Version) int {
	debug.SetTraceback("crash")
	preventCoreDump()
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, grpcErrors{}))

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	cancelWhenTerminalCloses(cancel)
	go func() {
		<-signals
		// Before cancel: once a shutdown is visible, a second signal ends the process.
		signal.Stop(signals)
		cancel()
	}()

	return Run(
		ctx, newRoot, os.Args[1:],
		Process{
			Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Environ: os.Environ, Version: v,
		},
	)
}

// cancelWhenTerminalCloses calls cancel after a SIGHUP if the process has lost its terminal. It
// does nothing if SIGHUP is ignored, as under nohup.
func cancelWhenTerminalCloses(cancel context.CancelFunc) {
	hadTerminal := hasTerminal()
	if signal.Ignored(syscall.SIGHUP) {
		return
	}

	hangUps := make(chan os.Signal, 1)
	signal.Notify(hangUps, syscall.SIGHUP)
	go func() {
		for range hangUps {
			if hadTerminal && !hasTerminal() {
				cancel()
			}
		}
	}()
}

// grpcErrors passes the errors that grpc-go logs on to slog.
type grpcErrors struct{}

// Write implements io.Writer for lines such as "2026/12/22 16:34:15 ERROR: [core] message".
func (grpcErrors) Write(line []byte) (int, error) {
	_, message, _ := strings.Cut(string(line), "ERROR: ")
	slog.Error(strings.TrimSpace(message), "component", "grpc")
	return len(line), nil
}

// hasTerminal reports whether the process has an open terminal, wherever its streams go.
func hasTerminal() bool {
	terminal, err := os.Open("/dev/tty")
	if err != nil {
		return false
	}
	_ = terminal.Close() // it was only opened
	return true
}

// NewLogger returns the logger of a server, and makes it the one of libraries too. From now on,
// standard error is a queue, so that nothing waits for its reader, and the process survives the
// reader's end.
func (c *Context) NewLogger(level slog.Leveler) *slog.Logger {
	queue, ok := c.Stderr.(*logs.Queue)
	if !ok {
		signal.Ignore(syscall.SIGPIPE)
		format := c.logFormat()
		if file, isFile := c.Stderr.(*os.File); isFile {
			c.Stderr = keepCrashesFromWaiting(file)
		}
		queue = logs.NewQueue(c.Stderr, format)
		c.Stderr = queue
	}
	log := queue.Logger(level)
	slog.SetDefault(log)
	return log
}

// logFormat returns the format of logs: text on a terminal, and JSON elsewhere.
func (c *Context) logFormat() logs.Format {
	onTerminal := c.OnTerminal()
	return func(output io.Writer, level slog.Leveler) slog.Handler {
		options := &slog.HandlerOptions{
			Level: level,
			ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
				if a.Value.Kind() == slog.KindDuration { // 10s, since JSON would have nanoseconds
					a.Value = slog.StringValue(a.Value.Duration().String())
				}
				return a
			},
		}
		if onTerminal {
			return slog.NewTextHandler(output, options)
		}
		return slog.NewJSONHandler(output, options)
	}
}

// Version says which consentd this is.
type Version struct {
	Version string `json:"version"`
	Commit  string `json:"commit"`
	Go      string `json:"go"`
}

// Line returns the version in one line.
func (v Version) Line() string {
	return fmt.Sprintf("consentd %s (commit %s, %s)\n", v.Version, v.Commit, v.Go)
}

// NewVersion returns what the linker set, or else, as after "go install", what Go recorded.
func NewVersion(version, commit string) Version {
	out := Version{Version: version, Commit: commit, Go: runtime.Version()}
	info, ok := debug.ReadBuildInfo()
	if !ok || out.Version != "devel" {
		return out
	}
	if info.Main.Version != "" && info.Main.Version != "(devel)" {
		out.Version = info.Main.Version
	}
	if out.Commit == "unknown" {
		out.Commit = recordedCommit(info)
	}
	return out
}

// pseudoVersion matches the end of an untagged module version: the time and the commit's beginning.
var pseudoVersion = regexp.MustCompile(`[-.]\d{14}-([0-9a-f]{12})(?:\+|$)`)

// recordedCommit returns the commit of a checkout, or its first 12 digits from an untagged version.
func recordedCommit(info *debug.BuildInfo) string {
	for _, setting := range info.Settings {
		if setting.Key == "vcs.revision" {
			return setting.Value
		}
	}
	if match := pseudoVersion.FindStringSubmatch(info.Main.Version); match != nil {
		return match[1]
	}
	return "unknown"
}

// MinHeapGrowth is the least growth of the Go heap between two garbage collections. Without records
// and near caches a server holds a few megabytes, and a busy one allocates over 100 MB/s. At the
// runtime's default, a growth of 100 %, it would collect tens of times a second, which takes a
// tenth of its processor time.
const MinHeapGrowth = 64 << 20

// runtimeMinHeap is the heap size at which the runtime starts the first collection at GOGC=100,
// however little is live. It scales with GOGC.
const runtimeMinHeap = 4 << 20

// SetMinHeap sets GOGC such that the heap grows by at least minGrowth bytes between two
// collections, or doubles if that is more. A memory limit still applies. If the user has set GOGC,
// it changes nothing.
func SetMinHeap(minGrowth uint64) (undo func()) {
	if _, set := os.LookupEnv("GOGC"); set {
		return func() {}
	}
	before := debug.SetGCPercent(100)
	var stopped atomic.Bool
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	percent := 100
	var adapt func(struct{})
	adapt = func(struct{}) {
		if stopped.Load() {
			return
		}
		metrics.Read(live)
		want := gcPercent(minGrowth, live[0].Value.Uint64())
		if want < percent*9/10 || want > percent*11/10 { // SetGCPercent stops the world
			debug.SetGCPercent(want)
			percent = want
		}
		// The cleanup of an unreachable object runs after the next collection.
		runtime.AddCleanup(new([16]byte), adapt, struct{}{})
	}
	adapt(struct{}{})
	return func() {
		stopped.Store(true)
		debug.SetGCPercent(before)
	}
}

// gcPercent returns the GOGC value for a heap that grows by at least minGrowth bytes, or doubles.
func gcPercent(minGrowth, live uint64) int {
	return max(100, int(100*minGrowth/max(live, runtimeMinHeap))) //nolint:gosec // small
}
