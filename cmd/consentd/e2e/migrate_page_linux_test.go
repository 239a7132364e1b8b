package e2e

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
)

const migratePage = "docs/migrate.md"

const migratePolicy = `purposes:
  personalization: {bases: [consent], expires_after: 13mo}
  analytics: {bases: [consent]}
  ads: {bases: [consent]}`

// migrateTables creates one table for each layout in docs/migrate.md. The session time zone has a
// fractional-hour UTC offset.
const migrateTables = `
ALTER DATABASE postgres SET timezone = 'Asia/Kolkata';

CREATE TABLE users (user_id bigint, personalization boolean, analytics boolean, ads_ok boolean,
    sms_opt_out boolean, updated_at timestamptz, deleted_at timestamptz);
INSERT INTO users VALUES
    (1, true, false, true, true, now(), NULL),
    (2, true, NULL, false, false, now() - interval '2 years', NULL),
    (3, true, true, NULL, NULL, now(), now() - interval '1 day'),
    (9007199254740993, false, true, false, NULL, now() - interval '1 day', NULL);

CREATE TABLE consent_log (user_id text, purpose text, consent boolean, created_at timestamptz);
INSERT INTO consent_log VALUES
    ('a,"1"', 'personalization', true, now() - interval '1 day'),
    ('a,"1"', 'personalization', false, now() - interval '2 years'),
    ('a,"1"', 'personalization', true, now() - interval '3 years'),
    ('b', 'advertising', true, now() - interval '2 seconds'),
    ('b', 'advertising', false, now() - interval '1 second'),
    ('b', 'analytics', true, now()),
    ('b', 'terms', false, now());

CREATE TABLE grants (user_id text, purpose text, granted_at timestamptz, revoked_at timestamptz);
INSERT INTO grants VALUES
    ('c', 'ads', now() - interval '9 days', NULL),
    ('c', 'analytics', now() - interval '9 days', now() - interval '8 days'),
    ('d', 'analytics', now() - interval '9 days', now() - interval '8 days'),
    ('d', 'analytics', now() - interval '7 days', NULL);`

// migration runs the blocks of docs/migrate.md against PostgreSQL and a server.
type migration struct {
	database *databaseLog
	addr     string
	settings string
}

// startMigration creates the tables, and a .psqlrc that changes psql's output.
func startMigration(t *testing.T, tables string) *migration {
	t.Helper()
	database := startEmptyDatabase(t, clitest.ShortDir(t))
	database.sql(t, tables)

	policy := clitest.WriteFile(t, "policy.yaml", migratePolicy)
	database.run(t, "cp "+wording.ShellQuote(policy)+" .")
	addr := clitest.StartServer(t, "--policy", policy)

	psqlrc := clitest.WriteFile(t, "psqlrc", "\\x auto\n\\timing on\n")
	return &migration{
		database: database, addr: addr,
		settings: database.settings() +
			"export CONSENTD_ADDR=" + addr + " PSQLRC=" + wording.ShellQuote(psqlrc) + "\n",
	}
}

// Each constant is a phrase that selects the first block containing it.
const (
	plainExport = "export_users() {"
	plainFlags  = "table=("
	mergedTable = "DISTINCT ON"
	importStep  = "export_users && consentd"
	eraseStep   = "record erase"
	compareStep = `export_users && consentd import-table "${table[@]}" --compare`
)

// migrateSteps returns a script of the blocks that the phrases select. As in an interactive shell,
// a failed command doesn't end its block. The script ends after a block that fails.
func migrateSteps(t *testing.T, phrases ...string) (script string) {
	t.Helper()
	for _, phrase := range phrases {
		script += "{\n" + pageBlocks(t, migratePage, phrase)[0] + "} || exit\n"
	}
	return script
}

func (m *migration) run(t *testing.T, phrases ...string) (output string) {
	t.Helper()
	return m.database.run(t, m.settings+migrateSteps(t, phrases...))
}

// wantReasons checks each id's reasons for personalization, analytics and ads.
func (m *migration) wantReasons(t *testing.T, tenant string, reasons map[string]string) {
	t.Helper()
	for id, all := range reasons {
		for i, permission := range []string{"personalization", "analytics", "ads"} {
			got := clitest.Ask(t, m.addr, "check", id, permission, "--tenant", tenant).Stdout
			if want := strings.Fields(all)[i]; !slices.Contains(strings.Fields(got), want) {
				t.Errorf("check %s %s in %s = %s, want %s", id, permission, tenant, got, want)
			}
		}
	}
}

// TestMigratePage runs the rehearsal, and then the migration of each layout twice.
func TestMigratePage(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	m := startMigration(t, migrateTables)

	rehearsal := []string{plainExport, plainFlags, "--dry-run", eraseStep, "--compare"}
	got := m.run(t, rehearsal...)
	if want := fragments(t, migratePage, "text")[0]; !strings.Contains(got, want) {
		t.Errorf("output of the rehearsal:\n%s\nwant it to contain:\n%s", got, want)
	}
	if n := strings.Count(strings.Join(strings.Fields(got), " "), "tenant: rehearsal"); n != 3 {
		t.Errorf("%d summaries name the tenant, want the dry run, import and comparison:\n%s", n, got)
	}
	m.wantReasons(t, "rehearsal", map[string]string{"3": "ERASED ERASED ERASED"})
	m.wantReasons(t, "default", map[string]string{"3": "NO_CONSENT NO_CONSENT NO_CONSENT"})

	steps := []string{importStep, eraseStep, compareStep, "log.csv", "grants.csv"}
	m.run(t, slices.Concat(rehearsal, []string{"--purge"}, steps)...)
	second := m.run(t, slices.Concat([]string{plainExport, plainFlags}, steps)...)
	const layouts = 3
	if got := strings.Count(cli.OneLine(second), ": 0 written"); got != 2*layouts {
		t.Errorf("second run reported \"0 written\" %d times, want %d:\n%s", got, 2*layouts, second)
	}

	m.wantReasons(t, "default", map[string]string{
		"1":                "ALLOW WITHDRAWN ALLOW",
		"2":                "EXPIRED NO_CONSENT WITHDRAWN",
		"3":                "ERASED ERASED ERASED",
		"9007199254740993": "WITHDRAWN ALLOW WITHDRAWN",
		`a,"1"`:            "ALLOW NO_CONSENT NO_CONSENT",
		"b":                "NO_CONSENT ALLOW WITHDRAWN",
		"c":                "NO_CONSENT WITHDRAWN ALLOW",
		"d":                "NO_CONSENT ALLOW NO_CONSENT",
	})
}

// severalAccounts gives the creation, last change and deletion of each account in days before now.
const severalAccounts = `
CREATE TABLE users AS
SELECT row_number() OVER () AS id, user_id, personalization, analytics, ads_ok,
    now() - created * interval '1 day' AS created_at,
    now() - updated * interval '1 day' AS updated_at,
    now() - deleted * interval '1 day' AS deleted_at
FROM (VALUES
    (E' Back@Example.com\t', false, false, true,  900,  200, 200),
    ('back@example.com',     true,  NULL,  NULL,  100,  50,  NULL),
    ('gone@example.com',     true,  true,  true,  900,  800, 800),
    ('GONE@example.com',     true,  NULL,  false, 700,  1,   600),
    ('both@example.com',     false, true,  true,  900,  50,  NULL),
    ('both@example.com',     true,  false, NULL,  800,  10,  NULL),
    ('old@example.com',      true,  NULL,  false, 900,  800, NULL),
    ('old@example.com',      NULL,  true,  true,  100,  1,   NULL),
    ('late@example.com',     false, true,  NULL,  900,  20,  200),
    ('late@example.com',     true,  true,  NULL,  100,  10,  NULL),
    ('undated@example.com',  false, NULL,  NULL,  900,  800, NULL),
    ('undated@example.com',  true,  true,  NULL,  NULL, 10,  NULL),
    ('twice@example.com',    true,  false, NULL,  900,  10,  NULL),
    ('twice@example.com',    true,  false, NULL,  800,  700, NULL),
    ('dXNlcg==',             true,  true,  true,  900,  200, 200),
    ('dxnlcg==',             true,  true,  true,  900,  200, NULL),
    ('@Anna',                true,  true,  true,  900,  200, 200),
    ('@anna',                true,  true,  true,  900,  200, NULL),
    (NULL,                   true,  true,  true,  900,  200, 200),
    ('',                     true,  true,  true,  900,  200, 200)
) accounts (user_id, personalization, analytics, ads_ok, created, updated, deleted);`

func TestMigrateSeveralAccounts(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	m := startMigration(t, severalAccounts)
	grant := func(args ...string) {
		clitest.Must(t, m.addr, slices.Concat([]string{"record", "grant", "--method", "web_form",
			"--source", "settings", "--proof", "forms/1"}, args)...)
	}

	// This consent is between the person's two noes, so only the later no cancels it.
	between := time.Now().AddDate(0, 0, -100).Format(time.RFC3339)
	grant("twice@example.com", "analytics", "--at", between)

	m.run(t, mergedTable, importStep, eraseStep, compareStep)
	m.wantReasons(t, "default", map[string]string{
		"back@example.com":    "ALLOW WITHDRAWN WITHDRAWN",
		"gone@example.com":    "ERASED ERASED ERASED",
		"both@example.com":    "WITHDRAWN WITHDRAWN ALLOW",
		"old@example.com":     "EXPIRED ALLOW ALLOW",
		"late@example.com":    "WITHDRAWN ALLOW WITHDRAWN",
		"undated@example.com": "WITHDRAWN ALLOW NO_CONSENT",
		"twice@example.com":   "ALLOW WITHDRAWN NO_CONSENT",
		"dXNlcg==":            "ERASED ERASED ERASED",
		"dxnlcg==":            "ALLOW ALLOW ALLOW",
		"@Anna":               "ERASED ERASED ERASED",
		"@anna":               "ALLOW ALLOW ALLOW",
	})

	// The application writes new choices to both systems. The withdrawal also updates a row whose
	// yes has expired.
	m.database.sql(t, `
		UPDATE users SET analytics = true, updated_at = now() WHERE user_id = 'back@example.com';
		UPDATE users SET ads_ok = false, updated_at = now() WHERE user_id = 'old@example.com';
		INSERT INTO users VALUES (99, 'gone@example.com', NULL, NULL, true, now(), now(), NULL);`)
	grant("back@example.com", "analytics")
	clitest.Must(t, m.addr, "record", "withdraw", "old@example.com", "ads")
	grant("gone@example.com", "ads")

	m.run(t, mergedTable, eraseStep, compareStep)
}

func TestMigrateFailures(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	m := startMigration(t, migrateTables)

	const failsAfterOutput = `psql() { command psql "$@"; return 2; }`
	for _, tt := range []struct{ fault, step string }{
		{failsAfterOutput, importStep},
		{failsAfterOutput, eraseStep},
		{`printf '3\0' > deleted.ids; PGDATABASE=typo`, eraseStep},
		{"export CONSENTD_TENANT=typo", eraseStep},
		{"CONSENTD_ADDR=unix://$PWD/stopped.sock", eraseStep},
	} {
		script := m.settings + tt.fault + "\n" + migrateSteps(t, plainExport, plainFlags, tt.step)
		if got, err := runScript(t, m.database.folder, script); err == nil {
			t.Errorf("%q succeeded after %s, want an error:\n%s", tt.step, tt.fault, got)
		}
	}

	// The last failure has left an id file, but its account is live again.
	m.database.sql(t, "UPDATE users SET deleted_at = NULL")
	m.run(t, eraseStep)
	m.wantReasons(t, "default", map[string]string{"3": "NO_CONSENT NO_CONSENT NO_CONSENT"})
}
