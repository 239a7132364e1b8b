//go:build extra

package e2e

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testwait"
)

// mysqlUsers and mongoUsers load the same consent data as the users table in migrateTables.
// MySQL also gets an option file that truncates results.
const (
	mysqlUsers = `mysql -e "CREATE DATABASE shop; USE shop;
CREATE TABLE users (user_id bigint, personalization boolean, analytics bit(1), ads_ok boolean,
    updated_at timestamp(6), deleted_at timestamp NULL);
INSERT INTO users VALUES (1, 1, 0, 1, now(), NULL), (2, 1, NULL, 0, now(), NULL),
    (3, 1, 1, NULL, now(), now()), (9007199254740993, 0, 1, 0, now(), NULL)"
printf '%s\n' '[mysql]' safe-updates select-limit=2 > my.cnf`

	mongoUsers = `sed 's/AT/{"$date":"2025-03-21T09:00:00Z"}/g' <<'END' |
{"user_id":1,"personalization":true,"analytics":false,"ads_ok":true,"updated_at":AT}
{"user_id":{"$oid":"65f0a1b2c3d4e5f601234567"},"personalization":true,"ads_ok":false,
 "updated_at":AT}
{"user_id":3,"personalization":true,"analytics":true,"updated_at":AT,"deleted_at":AT}
{"user_id":9007199254740993,"personalization":false,"analytics":true,"ads_ok":false,"updated_at":AT}
END
mongoimport --uri "$MONGODB_URI" --collection users`
)

// TestMigrateExports runs the export commands of docs/migrate.md against MySQL and MongoDB. Both
// listen only on a Unix socket.
func TestMigrateExports(t *testing.T) {
	for server, tt := range map[string]struct{ start, load, export string }{
		"mysqld": {`flags=(--no-defaults --user="$(id -un)" --datadir="$PWD/data")
			mysqld "${flags[@]}" --initialize-insecure &&
			exec mysqld "${flags[@]}" --socket="$PWD/db.sock" --skip-networking --mysqlx=OFF \
				--skip-grant-tables --default-time-zone=+05:30`, mysqlUsers, "mysql shop"},
		"mongod": {
			`exec mongod --dbpath . --nounixsocket --bind_ip "$PWD/db.sock"`, mongoUsers,
			"mongoexport",
		},
	} {
		t.Run(server, func(t *testing.T) {
			link, _ := exec.LookPath(server)
			program, err := filepath.EvalSymlinks(link)
			if link == "" || err != nil {
				t.Fatalf("%s isn't installed: .ci/run extra installs it", server)
			}
			dir := clitest.ShortDir(t)
			settings := "export PATH=$PATH:" + wording.ShellQuote(filepath.Dir(program)) +
				` MYSQL_UNIX_PORT=$PWD/db.sock MYSQL_HOME=$PWD` +
				` MONGODB_URI=mongodb://${PWD//\//%2F}%2Fdb.sock/shop` + "\nset -e\n"

			database := testexec.CommandContext(t.Context(), "bash", "-c", settings+tt.start)
			database.Dir = dir
			if err := database.Start(); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { database.Wait() })
			testwait.For(t, server, func() bool {
				_, err := runScript(t, dir, settings+"test -S db.sock\n"+tt.load)
				return err == nil
			})

			policy := clitest.WriteFile(t, "policy.yaml", migratePolicy)
			addr := clitest.StartServer(t, "--policy", policy)
			script := settings + migrateSteps(t, tt.export, plainFlags, importStep, compareStep) +
				"consentd check 1 ads && consentd check 9007199254740993 analytics"

			got, err := runScript(t, dir, script, "CONSENTD_ADDR="+addr)
			want := fragments(t, migratePage, "text")[0]
			if err != nil || !strings.Contains(got, want) {
				t.Errorf("runScript(%s) = %s, %v, want output containing:\n%s",
					script, got, err, want)
			}
		})
	}
}
