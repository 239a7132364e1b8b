package e2e

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testwait"
)

// changeLog is one of the event sources in examples/streams/README.md. A shop writes each customer update to
// it.
type changeLog interface {
	// recipe returns the commands that record the changes.
	recipe(t *testing.T) string
	write(t *testing.T, email string, subscribed bool, at time.Time)
	// last returns the position of the last change in each partition.
	last(t *testing.T) []string
}

// installRecipes returns the commands that copy the recipes, and apply their policy.
func installRecipes(t *testing.T) string {
	t.Helper()
	return "CONSENTD='" + checkout(t) + "'\n" +
		pageBlocks(t, "examples/streams/README.md", "examples/streams/*")[0]
}

func message(t *testing.T, email string, subscribed bool, at time.Time) []byte {
	t.Helper()
	text, err := json.Marshal(map[string]any{"email": email, "newsletter": subscribed, "at": at})
	if err != nil {
		t.Fatal(err)
	}
	return append(text, '\n')
}

// fileLog is a changeLog backed by a file with one change per line.
type fileLog struct {
	path  string
	lines int
}

func (*fileLog) recipe(t *testing.T) string {
	t.Helper()
	return "exec " + pageBlocks(t, "examples/streams/README.md", "./file.sh")[0]
}

func (l *fileLog) write(t *testing.T, email string, subscribed bool, at time.Time) {
	t.Helper()
	file, err := os.OpenFile(l.path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, err := file.Write(message(t, email, subscribed, at)); err != nil {
		t.Fatal(err)
	}
	l.lines++
}

func (l *fileLog) last(*testing.T) []string { return []string{fmt.Sprint(l.lines)} }

// kafkaLog is a changeLog backed by a four-partition topic. An idle kcat producer hosts the mock
// broker.
type kafkaLog struct {
	addr     string
	broker   *exec.Cmd
	messages [4]int // message count per partition
}

func startKafka(t *testing.T) *kafkaLog {
	t.Helper()
	l := &kafkaLog{broker: testexec.Command(lookRuntime(t, "kcat"), "-P", "-b", "127.0.0.1", "-t",
		"newsletter", "-p", "0", "-X", "test.mock.num.brokers=1", "-d", "mock")}
	if _, err := l.broker.StdinPipe(); err != nil { // kcat exits when stdin is closed
		t.Fatal(err)
	}
	stderr, err := l.broker.StderrPipe()
	if err == nil {
		err = l.broker.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.stop)
	log := bufio.NewReader(stderr)
	for l.addr == "" {
		line, err := log.ReadString('\n')
		if err != nil {
			t.Fatal(err)
		}
		l.addr = regexp.MustCompile(`127\.0\.0\.1:\d+`).FindString(line)
	}
	go io.Copy(io.Discard, log)
	return l
}

func (l *kafkaLog) stop() {
	_ = l.broker.Process.Kill()
	_ = l.broker.Wait()
}

func (l *kafkaLog) recipe(t *testing.T) string {
	t.Helper()
	recipe := pageBlocks(t, "examples/streams/README.md", "./kafka.sh")[0]
	return "exec env POLL_SECONDS=0.5 " + strings.ReplaceAll(recipe, "127.0.0.1:9092", l.addr)
}

func (l *kafkaLog) write(t *testing.T, email string, subscribed bool, at time.Time) {
	t.Helper()
	l.produce(t, int(crc32.ChecksumIEEE([]byte(email))%4), message(t, email, subscribed, at))
}

// produce starts a producer that sends each line as a message. The line "KEY|" is a tombstone.
func (l *kafkaLog) produce(t *testing.T, partition int, lines []byte) {
	t.Helper()
	producer := testexec.Command("kcat", "-P", "-b", l.addr, "-t", "newsletter", "-K", "|", "-Z",
		"-p", fmt.Sprint(partition))
	producer.Stdin = bytes.NewReader(lines)
	if out, err := producer.CombinedOutput(); err != nil {
		t.Fatalf("kcat producer failed: %v: %s", err, out)
	}
	l.messages[partition] += bytes.Count(lines, []byte("\n"))
}

func (l *kafkaLog) last(*testing.T) (positions []string) {
	for partition, n := range l.messages {
		if n > 0 {
			positions = append(positions, fmt.Sprintf("%d:%d", partition, n-1))
		}
	}
	return positions
}

// databaseLog is a changeLog backed by a PostgreSQL customers table and its trigger.
type databaseLog struct {
	folder, programs string
	server           *exec.Cmd
}

// startEmptyDatabase starts PostgreSQL on a Unix socket in a directory. PostgreSQL refuses to run
// as root, so under root the server and the directory use an unprivileged user.
func startEmptyDatabase(t *testing.T, folder string, initFlags ...string) *databaseLog {
	t.Helper()
	lookRuntime(t, "psql")
	programs, err := filepath.Glob("/usr/lib/postgresql/*/bin") // Debian's install location
	if err != nil || len(programs) == 0 {
		missing(t, "PostgreSQL isn't installed: .ci/run installs it")
	}
	var account *syscall.Credential
	if os.Geteuid() == 0 {
		const user = 65534
		if err := os.Chown(folder, user, user); err != nil {
			t.Fatal(err)
		}
		account = &syscall.Credential{Uid: user, Gid: user}
	}
	program := func(name string, args ...string) *exec.Cmd {
		cmd := testexec.Command(filepath.Join(programs[len(programs)-1], name), args...)
		cmd.Dir, cmd.SysProcAttr.Credential = folder, account
		return cmd
	}
	initFlags = append(initFlags, "-D", "database", "-A", "trust", "-U", "shop", "--no-sync")
	if out, err := program("initdb", initFlags...).CombinedOutput(); err != nil {
		t.Fatalf("initdb failed: %v\n%s", err, out)
	}
	l := &databaseLog{
		folder, programs[len(programs)-1],
		program("postgres", "-D", "database", "-k", folder, "-h", "", "-F",
			"-c", "wal_level=logical", "-c", "wal_retrieve_retry_interval=100ms"),
	}
	if err := l.server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.stop)
	testwait.For(t, "the database", func() bool {
		_, err := runScript(t, folder, l.settings()+"psql -c 'SELECT 1'")
		return err == nil
	})
	return l
}

// startDatabase starts PostgreSQL and populates the customers table.
func startDatabase(t *testing.T, folder string, customers map[string]subscription) *databaseLog {
	t.Helper()
	l := startEmptyDatabase(t, folder)
	table := "CREATE TABLE customers (email text PRIMARY KEY, newsletter boolean);\n"
	for email, row := range customers {
		table += fmt.Sprintf("INSERT INTO customers VALUES ('%s', %t);\n", email, row.subscribed)
	}
	l.sql(t, table)
	l.createTriggers(t)
	return l
}

// createTriggers runs the documented command, which expects postgres.sql in the working directory.
func (l *databaseLog) createTriggers(t *testing.T) {
	t.Helper()
	l.run(t, "cp '"+checkout(t)+"/examples/streams/postgres.sql' .\n"+
		pageBlocks(t, "examples/streams/README.md", "-f postgres.sql")[0])
}

func (l *databaseLog) stop() {
	_ = l.server.Process.Signal(syscall.SIGQUIT)
	_ = l.server.Wait()
}

func (l *databaseLog) settings() string {
	return "PATH=" + l.programs + ":$PATH\nexport PGHOST=$PWD PGUSER=shop PGDATABASE=postgres\n"
}

func (l *databaseLog) run(t *testing.T, script string) (output string) {
	t.Helper()
	output, err := runScript(t, l.folder, l.settings()+script)
	if err != nil {
		t.Fatalf("script failed: %v\n%s", err, output)
	}
	return output
}

// sql runs each statement in a separate transaction.
func (l *databaseLog) sql(t *testing.T, statements string) (output string) {
	t.Helper()
	return l.run(t, "psql -XAtq -v ON_ERROR_STOP=1 <<'END'\n"+statements+"\nEND\n")
}

func (l *databaseLog) recipe(t *testing.T) string {
	t.Helper()
	recipe := pageBlocks(t, "examples/streams/README.md", "./postgres.sh")[0]
	return l.settings() + "exec env POLL_SECONDS=0.1 " + recipe
}

// write upserts a customer and overwrites the timestamp that the trigger logged.
func (l *databaseLog) write(t *testing.T, email string, subscribed bool, at time.Time) {
	t.Helper()
	l.sql(t, fmt.Sprintf(`BEGIN; SET CONSTRAINTS ALL IMMEDIATE;
		INSERT INTO customers VALUES ('%s', %t)
			ON CONFLICT (email) DO UPDATE SET newsletter = excluded.newsletter;
		UPDATE newsletter_log SET at = '%s' WHERE xmin = pg_current_xact_id()::xid;
		COMMIT`, email, subscribed, at.Format(time.RFC3339Nano)))
}

func (l *databaseLog) last(t *testing.T) []string {
	t.Helper()
	return strings.Fields(l.run(t,
		"psql -XAtqc 'SELECT position FROM newsletter_log ORDER BY id DESC LIMIT 1'"))
}
