package main

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
)

// TestOutboxOnPostgreSQL runs the property test with the schema and program from the docs.
func TestOutboxOnPostgreSQL(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const page = "docs/outbox-postgresql.md"
	python := lookRuntime(t, "/usr/bin/python3")
	if exec.CommandContext(t.Context(), python, "-c", "import psycopg").Run() != nil {
		missing(t, "psycopg isn't installed: .ci/run installs it")
	}
	database := startEmptyDatabase(t, clitest.ShortDir(t))
	database.sql(t, fragments(t, page, "sql")[0])

	o := newOutboxExample(t, "python")
	o.env = []string{"PGHOST=" + database.folder, "PGUSER=shop", "PGDATABASE=postgres"}
	writeProgram(t, o.folder, "outbox.py",
		strings.ReplaceAll(fragments(t, page, "python")[0], "127.0.0.1:7436", o.http))
	o.start(t)

	testLastClickWins(t, o)
}
