package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/internal/test/clitest"
)

// warehouseTables returns the statements that create the tables of sweptPeople, and the rows that a
// sweep deletes.
func warehouseTables(t *testing.T, site *recommenderSite) (statements, optedOut string) {
	t.Helper()
	literal := func(value string) string {
		if value == "NULL" {
			return value
		}
		return "'" + strings.ReplaceAll(value, "'", "''") + "'"
	}

	statements = `CREATE TABLE profiles (customer_id TEXT, created_at BIGINT, label TEXT);
		CREATE TABLE logins (customer_id TEXT, cookie TEXT);`
	for _, person := range sweptPeople {
		site.record(t, person.events...)
		optedOut += " " + person.deleted

		for row := range strings.FieldsSeq(person.deleted + " " + person.kept) {
			id, days, _ := strings.Cut(row, ":")
			statements += fmt.Sprintf("INSERT INTO profiles VALUES (%s, %d - %s * 86400, %s);\n",
				literal(id), site.now.Unix(), days, literal(row))
		}
		for login := range strings.FieldsSeq(person.logins) {
			customer, cookie, _ := strings.Cut(login, ":")
			statements += fmt.Sprintf("INSERT INTO logins VALUES (%s, %s);\n",
				literal(customer), literal(cookie))
		}
	}
	return statements + "CREATE TABLE original AS SELECT * FROM profiles;", optedOut
}

// TestDeletingProfilesInWarehouse runs the sweep of examples/warehouse in DuckDB, and its statement
// in PostgreSQL.
func TestDeletingProfilesInWarehouse(t *testing.T) {
	t.Parallel()
	lookRuntime(t, "duckdb")
	site := newRecommenderSite(t, "Run checks, filter segments")
	tables, optedOut := warehouseTables(t, site)
	writeProgram(t, site.folder, "delete.sql", warehouseRecipe(t, "delete.sql"))

	t.Run("DuckDB", func(t *testing.T) {
		query := func(statements string) string {
			return mustRun(t, site.folder, "duckdb", "profiles.duckdb", "-list", "-noheader",
				"-c", statements)
		}
		query(tables)
		wantWarehouseSweep(t, optedOut, query, func() (string, error) {
			return runScript(t, site.folder, warehouseRecipe(t, "sweep.sh"), "TZ=Asia/Tokyo",
				"CONSENTD_ADDR="+site.addr, "CONSENTD_TOKEN_FILE=app.token")
		})
	})

	t.Run("PostgreSQL", func(t *testing.T) {
		db := startEmptyDatabase(t, clitest.ShortDir(t))
		for _, name := range []string{"deletions.csv", "delete.sql"} {
			text, err := os.ReadFile(filepath.Join(site.folder, name))
			if err != nil {
				t.Fatal(err)
			}
			writeProgram(t, db.folder, name, string(text))
		}

		db.sql(t, tables+`
			CREATE TABLE deletions (subject TEXT, delete_up_to TIMESTAMPTZ, reason TEXT);
			\copy deletions FROM 'deletions.csv' CSV HEADER`)
		query := func(statements string) string { return db.sql(t, statements) }
		wantWarehouseSweep(t, optedOut, query, func() (string, error) {
			const command = "psql -Xq -v ON_ERROR_STOP=1 -f delete.sql"
			return runScript(t, db.folder, db.settings()+command)
		})
	})
}

// wantWarehouseSweep checks that a sweep stops at rows that it must not trust, and that it deletes
// the optedOut rows without them.
func wantWarehouseSweep(
	t *testing.T, optedOut string, query func(string) string, sweep func() (string, error),
) {
	t.Helper()
	const deletedRows = "SELECT label FROM original EXCEPT SELECT label FROM profiles;"

	for rows, want := range map[string]string{
		"SELECT 'anna', 1700000000, 'extra' FROM generate_series(1, 50)": "refusing to delete",
		"VALUES ('ida', 1700000000000, 'extra')":                         "must be in Unix seconds",
	} {
		query("INSERT INTO profiles " + rows + ";")
		out, err := sweep()
		deleted := query(deletedRows)
		if err == nil || !strings.Contains(out, want) || deleted != "" {
			t.Errorf("sweep = %q, %v and deleted %q, want only the error %q",
				out, err, deleted, want)
		}
		query("DELETE FROM profiles WHERE label = 'extra';")
	}

	if out, err := sweep(); err != nil {
		t.Fatalf("sweep failed: %v\n%s", err, out)
	}
	if diff := cmp.Diff(rowsByCase(optedOut), rowsByCase(query(deletedRows))); diff != "" {
		t.Errorf("deleted rows mismatch (-want +got):\n%s", diff)
	}
}
