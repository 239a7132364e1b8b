package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	"uuid"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/consentd/consentd/server"
	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/transport"
)

// outboxExample runs one language's example outbox inside a test application from testdata/outbox.
// The application reads lines such as "anna NOTICE TOKEN ads=true stats=false" and stores any
// choices. It responds to each line with the customer's pending choices, plus "rejected" if the
// form is invalid.
type outboxExample struct {
	language   string
	source     sourceTree // has the client and the example
	folder     string
	env        []string
	node       *cluster.Node
	grpc, http string // server addresses

	appCommand []string
	input      io.Writer
	output     *bufio.Reader

	workerCommand []string
	mu            sync.Mutex
	worker        *exec.Cmd
}

// newOutboxExample installs the example programs for a language.
func newOutboxExample(t *testing.T, language string) *outboxExample {
	t.Helper()
	return sourceTree(checkout(t)).newOutboxExample(t, language)
}

func (s sourceTree) newOutboxExample(t *testing.T, language string) *outboxExample {
	t.Helper()
	o := &outboxExample{
		language: language, source: s,
		folder: t.TempDir(), grpc: testnet.FreeAddress(t), http: testnet.FreeAddress(t),
	}
	o.env = []string{"CONSENTD_TOKEN_FILE=" + writeProgram(t, o.folder, "token", formsToken)}
	o.appCommand, o.workerCommand = o.install(t, language)
	return o
}

// start starts the application, but neither the worker nor the server.
func (o *outboxExample) start(t *testing.T, args ...string) {
	t.Helper()
	app := o.command(t, slices.Concat(o.appCommand, args))
	input, err := app.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	output, err := app.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := app.Start(); err != nil {
		t.Fatal(err)
	}
	o.input, o.output = input, bufio.NewReader(output)

	t.Cleanup(func() {
		o.killWorker()
		kill(app)
		if t.Failed() {
			t.Log(o.log(t))
		}
	})
}

// install copies the programs to the example's directory and returns their command lines.
func (o *outboxExample) install(t *testing.T, language string) (app, worker []string) {
	t.Helper()
	add := func(example, application string) {
		text := o.source.read(t, "examples/packages/"+language+"/"+example)
		writeProgram(t, o.folder, example, strings.ReplaceAll(text, "127.0.0.1:7436", o.http))
		writeProgram(t, o.folder, application,
			o.source.read(t, "cmd/consentd/e2e/testdata/outbox/"+application))
	}
	script := func(runtime, extension string) (app, worker []string) {
		o.source.installClient(t, language, o.folder)
		add("outbox"+extension, "app"+extension)
		return []string{runtime, "app" + extension}, []string{runtime, "outbox" + extension}
	}

	switch language {
	case "python":
		return script(lookRuntime(t, "/usr/bin/python3"), ".py")
	case "javascript":
		return script(lookRuntime(t, "node"), ".js")
	case "php":
		return script(lookRuntime(t, "php"), ".php")
	case "java":
		add("Outbox.java", "App.java")
		java := o.source.compileWithJavaClient(t, o.folder)
		return slices.Concat(java, []string{"App"}), slices.Concat(java, []string{"Outbox"})
	}

	// The SQLite driver is added to a copy of go.mod, so that users of the SDK don't download it.
	goTool, program := lookRuntime(t, "go"), filepath.Join(o.folder, "app")
	writeProgram(t, o.folder, "go.sum", o.source.read(t, "go.sum"))
	module := writeProgram(t, o.folder, "go.mod",
		o.source.read(t, "go.mod")+"\nrequire modernc.org/sqlite v1.64.0\n")
	mustRun(t, string(o.source), goTool, "build", "-mod=mod", "-modfile", module, "-ldflags=-w",
		"-o", program, "./cmd/consentd/e2e/testdata/outbox")
	return []string{program}, []string{program, o.grpc}
}

// compileWithJavaClient compiles the Java files in a directory and returns the command prefix for
// running one of the classes.
func compileWithJavaClient(t *testing.T, folder string) (java []string) {
	t.Helper()
	return sourceTree(checkout(t)).compileWithJavaClient(t, folder)
}

func (s sourceTree) compileWithJavaClient(t *testing.T, folder string) (java []string) {
	t.Helper()
	javac := lookRuntime(t, "javac")
	const driver = "/usr/share/java/sqlite-jdbc.jar"
	if _, err := os.Stat(driver); err != nil {
		missing(t, "%s isn't installed: .ci/run installs it", driver)
	}

	library := string(s) + "/clients/java/src/main/java/io/github/consentd/*.java"
	mustRun(t, folder, "sh", "-c", `"$0" -Xlint:all -Werror -d . ./*.java $1`, javac, library)
	return []string{lookRuntime(t, "java"), "-cp", ".:" + driver}
}

// command returns a command whose stderr is appended to the log file.
func (o *outboxExample) command(t *testing.T, words []string) *exec.Cmd {
	t.Helper()
	cmd := testexec.Command(words[0], words[1:]...)
	cmd.Dir, cmd.Stderr = o.folder, o.openLog(t)
	cmd.Env = append(os.Environ(), o.env...)
	return cmd
}

func (o *outboxExample) openLog(t *testing.T) *os.File {
	t.Helper()
	log, err := os.OpenFile(filepath.Join(o.folder, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { log.Close() })
	return log
}

func (o *outboxExample) log(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(o.folder, "log"))
	if err != nil {
		t.Error(err)
	}
	return string(text)
}

// submit stores a form, unless it has no choices, and returns the customer's pending choices.
func (o *outboxExample) submit(t *testing.T, customer string, choices ...string) []string {
	t.Helper()
	return o.post(t, postedForm{customer: customer, choices: choices})
}

// postedForm is a form submission, including its hidden fields.
type postedForm struct {
	customer string
	notice   int
	token    string
	choices  []string
}

// post is like submit, but takes a complete form.
func (o *outboxExample) post(t *testing.T, f postedForm) []string {
	t.Helper()
	words := append([]string{f.customer, fmt.Sprint(f.notice), f.token}, f.choices...)
	fmt.Fprintln(o.input, strings.Join(words, " "))
	line, err := o.output.ReadString('\n')
	if err != nil {
		t.Fatalf("failed to read the response to form %+v: %v", f, err)
	}
	return slices.Sorted(strings.FieldsSeq(line))
}

// waitUntilPending waits until the customer's pending choices equal want.
func (o *outboxExample) waitUntilPending(t *testing.T, customer string, want ...string) {
	t.Helper()
	o.waitFor(t, fmt.Sprintf("the pending choices of %s to be %v", customer, want), func() bool {
		return slices.Equal(o.submit(t, customer), want)
	})
}

// waitFor waits for a condition, and restarts the worker if the test has killed it. It waits longer
// than testwait.For, because each crash makes the worker resend its whole batch.
func (o *outboxExample) waitFor(t *testing.T, what string, holds func() bool) {
	t.Helper()
	timeout := time.After(5 * time.Minute)

	// Each read locks the database, so frequent reads would starve the worker.
	poll := time.NewTicker(50 * time.Millisecond)
	defer poll.Stop()

	for o.runWorker(t); !holds(); o.runWorker(t) {
		select {
		case <-poll.C:
		case <-timeout:
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// runWorker starts the worker, unless it is running.
func (o *outboxExample) runWorker(t *testing.T) {
	t.Helper()
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.worker != nil {
		return
	}

	o.worker = o.command(t, o.workerCommand)
	if err := o.worker.Start(); err != nil {
		o.worker = nil
		t.Fatal(err)
	}
}

func (o *outboxExample) killWorker() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.worker != nil {
		kill(o.worker)
		o.worker = nil
	}
}

func kill(cmd *exec.Cmd) {
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
}

// writeFault injects an error before or after a write is applied.
type writeFault interface {
	before(w backend.Write) error
	after() error
}

// faultyRecords injects faults into the writes of a real replica.
type faultyRecords struct {
	*cluster.Node
	fault writeFault
}

func (r faultyRecords) Write(ctx context.Context, w backend.Write) (backend.WriteResult, error) {
	if err := r.fault.before(w); err != nil {
		return backend.WriteResult{}, err
	}
	result, err := r.Node.Write(ctx, w)
	if err != nil {
		return result, err
	}
	return result, r.fault.after()
}

// changedOutboxPolicy bumps the notice version of "ads" and adds the purpose "offers".
const changedOutboxPolicy = `purposes:
  ads: {bases: [consent], notice: {current: 2, min_material: 2}}
  stats: {bases: [consent]}
  offers: {bases: [consent]}`

func (o *outboxExample) putPolicy(t *testing.T, document string) {
	t.Helper()
	_, _, err := o.node.PutPolicy(t.Context(), backend.PolicyPut{
		Tenant: "default", RequestID: backend.RequestID(uuid.NewV7()),
		Document: []byte(document),
	})
	if err != nil {
		t.Fatal(err)
	}
}

// insertRow writes to the SQLite table without the client's validation.
func (o *outboxExample) insertRow(t *testing.T, customer, text string) {
	t.Helper()
	o.execSQLite(t, "INSERT INTO forms (customer, choices, submitted_at) VALUES (?, ?, ?)",
		customer, text, fmt.Sprint(time.Now().UnixMilli()))
}

func (o *outboxExample) execSQLite(t *testing.T, statement string, values ...string) {
	t.Helper()
	const program = `import sqlite3, sys
with sqlite3.connect("shop.db", timeout=60) as db:
    db.execute(sys.argv[1], sys.argv[2:])`
	mustRun(t, o.folder, lookRuntime(t, "/usr/bin/python3"),
		append([]string{"-c", program, statement}, values...)...)
}

// The tokens that the example's server accepts.
var formsToken, recordOnlyToken = callers.NewToken(), callers.NewToken()

// serve starts the example's server with authentication, and returns a client for it.
func (o *outboxExample) serve(t *testing.T, fault writeFault) *client.Client {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	node, err := cluster.Open(t.Context(),
		cluster.Options{InMemory: true, MaxStaleness: time.Minute})
	check(err)
	t.Cleanup(func() { check(node.Close()) })
	testwait.For(t, "the replica to be ready", func() bool { return node.Ready() == nil })
	o.node = node
	o.putPolicy(t, "purposes: {ads: {bases: [consent]}, stats: {bases: [consent]}}")

	known, err := callers.Parse(fmt.Appendf(nil, `callers:
  forms: {token_sha256: [%q], roles: [check-only, forms]}
  record-only: {token_sha256: [%q], roles: [record]}`,
		callers.HashToken(formsToken), callers.HashToken(recordOnlyToken)), time.Now())
	check(err)

	api, err := transport.Listen(t.Context(), o.grpc, transport.ListenOptions{})
	check(err)
	web, err := transport.Listen(t.Context(), o.http, transport.ListenOptions{})
	check(err)
	s, err := server.New(server.Options{
		State: node, Records: faultyRecords{node, fault}, Policies: node, Watching: node,
		Ready: node.Ready, Logger: slog.New(slog.DiscardHandler),
		HTTP: &server.HTTPOptions{Listener: web}, Callers: callers.Fixed(known),
	})
	check(err)

	served := make(chan error, 1)
	go func() { served <- s.Serve(api) }()
	t.Cleanup(func() {
		o.killWorker()
		check(s.Drain(context.Background()))
		check(<-served)
	})

	return clitest.SDK(t, o.grpc, client.WithToken(formsToken))
}
