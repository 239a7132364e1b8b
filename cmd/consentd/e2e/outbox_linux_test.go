package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
)

// TestOutboxOnPostgreSQL runs the property test with the example's schema and program, behind
// PgBouncer. The database has the encoding that initdb chooses on a machine without a locale, under
// which psycopg returns text as bytes by default.
func TestOutboxOnPostgreSQL(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const example = "examples/packages/python/outbox_postgresql"
	python := lookRuntime(t, "/usr/bin/python3")
	if testexec.CommandContext(t.Context(), python, "-c", "import psycopg").Run() != nil {
		missing(t, "psycopg isn't installed: .ci/run installs it")
	}
	database := startEmptyDatabase(t, clitest.ShortDir(t), "--encoding=SQL_ASCII", "--no-locale")
	database.sql(t, readCheckout(t, example+".sql"))

	o := newOutboxExample(t, "python")
	o.env = append(o.env, "PGHOST="+database.folder, "PGPORT="+startPgBouncer(t, database),
		"PGUSER=shop", "PGDATABASE=postgres")
	writeProgram(t, o.folder, "outbox.py",
		strings.ReplaceAll(readCheckout(t, example+".py"), "127.0.0.1:7436", o.http))
	o.start(t)

	testLastClickWins(t, o)

	o.submit(t, "zoë", "ads=false")
	o.waitUntilPending(t, "zoë")

	o.submit(t, "repaired", "adds=false", "surveys/email=true")
	repairs := fragments(t, "docs/outbox.md", "sql")
	database.sql(t, repairs[0]+repairs[2])
	o.waitUntilPending(t, "repaired")
}

// startPgBouncer pools by transaction on a socket next to the database's, and returns its port. It
// resets the session after each transaction, as if the next one always got another connection.
func startPgBouncer(t *testing.T, database *databaseLog) (port string) {
	t.Helper()
	port = "6432"
	config := filepath.Join(database.folder, "pgbouncer.ini")
	err := os.WriteFile(config, fmt.Appendf(nil, `[databases]
postgres = host=%[1]s user=shop
[pgbouncer]
unix_socket_dir = %[1]s
listen_port = %[2]s
auth_type = any
pool_mode = transaction
server_reset_query_always = 1
`, database.folder, port), 0o644)
	if err != nil {
		t.Fatal(err)
	}

	pooler := testexec.Command(lookRuntime(t, "/usr/sbin/pgbouncer"), config)
	pooler.SysProcAttr.Credential = database.server.SysProcAttr.Credential
	if err := pooler.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { kill(pooler) })

	testwait.For(t, "PgBouncer", func() bool {
		_, err := runScript(t, database.folder, database.settings()+"psql -Xc SELECT -p "+port)
		return err == nil
	})
	return port
}
