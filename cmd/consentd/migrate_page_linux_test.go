package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
)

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

// TestMigratePage runs the commands of docs/migrate.md against PostgreSQL, twice.
func TestMigratePage(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const page = "docs/migrate.md"
	database := startEmptyDatabase(t, clitest.ShortDir(t))
	database.sql(t, migrateTables)
	policy := clitest.WriteFile(t, "policy.yaml", migratePolicy)
	addr := clitest.StartServer(t, "--policy", policy)

	commands := slices.DeleteFunc(fragments(t, page, "bash"), func(command string) bool {
		return strings.HasPrefix(command, "mysql") || strings.HasPrefix(command, "mongoexport")
	})
	script := "trap '[ $? = 3 ] || exit 1' ERR\nexport CONSENTD_ADDR=" + addr +
		"\ncp " + cli.ShellQuote(policy) + " .\n" + strings.Join(commands, "\n")
	first, second := database.run(t, script), database.run(t, script)

	for _, want := range fragments(t, page, "text") {
		if !strings.Contains(first, want) {
			t.Errorf("output of the first run:\n%s\nwant it to contain the documented output:\n%s",
				first, want)
		}
	}
	const layouts = 3
	if got := strings.Count(cli.OneLine(second), ": 0 written"); got != 2*layouts {
		t.Errorf("second run reported \"0 written\" %d times, want %d:\n%s", got, 2*layouts, second)
	}

	for id, reasons := range map[string]string{
		"1":                "ALLOW WITHDRAWN ALLOW",
		"2":                "EXPIRED NO_CONSENT WITHDRAWN",
		"3":                "ERASED ERASED ERASED",
		"9007199254740993": "WITHDRAWN ALLOW WITHDRAWN",
		`a,"1"`:            "ALLOW NO_CONSENT NO_CONSENT",
		"b":                "NO_CONSENT ALLOW WITHDRAWN",
		"c":                "NO_CONSENT WITHDRAWN ALLOW",
		"d":                "NO_CONSENT ALLOW NO_CONSENT",
	} {
		for i, permission := range []string{"personalization", "analytics", "ads"} {
			got, want := clitest.Ask(t, addr, "check", id, permission).Stdout, strings.Fields(reasons)[i]
			if !slices.Contains(strings.Fields(got), want) {
				t.Errorf("check %s %s = %s, want %s", id, permission, got, want)
			}
		}
	}
}
