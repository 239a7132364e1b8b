package e2e

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testwait"
)

// These tests run the recipes of examples/streams in situations that can lose an opt-out.

// want waits until the change log has been consumed, and then checks the decision for each
// name@example.com.
func (s *movingShop) want(decision string, names ...string) {
	s.t.Helper()
	s.awaitRecorded()
	for _, name := range names {
		answer := s.run("consentd check " + name + "@example.com newsletter/email || true")
		if !strings.Contains(answer, decision) {
			s.t.Errorf("check %s = %q, want it to contain %s", name, answer, decision)
		}
	}
}

func TestFileRecipeAfterRotation(t *testing.T) {
	t.Parallel()
	s := newMovingShop(t)
	s.log = &fileLog{path: filepath.Join(s.folder, "events.ndjson")}
	s.start()
	s.set(true, 1, 2)
	s.follow()
	s.awaitRecorded()
	s.kill()
	s.run("mv events.ndjson old.ndjson")
	s.log = &fileLog{path: filepath.Join(s.folder, "events.ndjson")}
	s.set(false, 1)
	s.follow()
	s.awaitFailure("has shrunk")
	s.run("rm position")
	s.follow()
	s.want("WITHDRAWN", "customer-1")

	// The new consent has the position of the first one.
	s.kill()
	s.run("mv events.ndjson old.ndjson && rm position")
	s.log = &fileLog{path: filepath.Join(s.folder, "events.ndjson")}
	s.set(true, 1)
	s.follow()
	s.want("ALLOW", "customer-1")
}

// TestFileRecipeWithEmptyLine starts the recipe before the file exists.
func TestFileRecipeWithEmptyLine(t *testing.T) {
	t.Parallel()
	s := newMovingShop(t)
	s.log = &fileLog{path: filepath.Join(s.folder, "events.ndjson")}
	s.start()
	s.follow()
	s.run(`printf '\n \r\n{"email": "anna@example.com"}\n' >> events.ndjson`)
	testwait.For(t, "the withdrawal", func() bool {
		return strings.Contains(
			s.run("consentd check anna@example.com newsletter/email || true"), "WITHDRAWN")
	})
}

func TestKafkaRecipe(t *testing.T) {
	t.Parallel()
	s, kafka := newMovingShop(t), startKafka(t)
	s.log = kafka
	s.start()
	yesterday := time.Now().Add(-24 * time.Hour)
	send := func(partition int, name string, subscribed bool, after time.Duration) {
		t.Helper()
		kafka.produce(t, partition, message(t, name+"@example.com", subscribed, yesterday.Add(after)))
	}

	// The mock broker can't add partitions, so initially hide the last partition from kcat -L.
	s.run(`real=$(command -v kcat); cat > kcat <<END
#!/bin/bash
[[ " \$* " = *" -L "* ]] || exec $real "\$@"
$real "\$@" | jq 'del(.topics[].partitions[] | select(.partition == 3))'
END
chmod +x kcat`)
	for _, name := range []string{"anna", "ben", "cleo", "dora", "emil", "hal"} {
		send(0, name, true, 0)
	}
	send(1, "finn", false, time.Second)
	send(1, "gus", false, -time.Second)
	s.follow()
	s.want("ALLOW", "anna", "ben", "cleo", "dora", "emil", "hal")

	t.Log("scenario: multiple partitions and producers with lagging clocks")
	send(1, "anna", false, time.Hour)
	send(0, "cleo", false, -time.Second)
	send(2, "dora", false, -time.Second)
	send(2, "finn", true, 0)
	send(2, "gus", true, 0)
	s.want("WITHDRAWN", "anna", "cleo", "dora", "finn", "gus")

	t.Log("scenario: a tombstone withdraws consent")
	kafka.produce(t, 0, []byte("hal@example.com|\n"))
	s.want("WITHDRAWN", "hal")

	t.Log("scenario: a partition is added")
	send(3, "ben", false, time.Hour)
	s.run("rm kcat")
	s.awaitFailure("the event producer reported an error")
	send(0, "emil", false, -time.Second)
	s.follow()
	s.want("WITHDRAWN", "ben", "emil")

	t.Log("scenario: an invalid message blocks the recipe until the message is skipped")
	kafka.produce(t, 1, []byte("customer-7|\n"))
	send(1, "anna", true, 2*time.Hour)
	s.awaitFailure("(position 1:3)")
	s.follow()
	s.awaitFailure("(position 1:3)")
	s.run("echo 1:3 >> position")
	s.follow()
	s.want("ALLOW", "anna")

	t.Log("scenario: the broker's 5 MiB retention limit deletes an unread opt-out")
	s.kill()
	send(2, "anna", false, 3*time.Hour)
	kafka.produce(t, 2, bytes.Repeat([]byte(strings.Repeat("x", 900_000)+"\n"), 8))
	s.follow()
	s.awaitFailure("deleted the unread offsets 3 to ")
	s.run("sed -i /^2:/d position") // the gap is detected even without a saved offset
	s.follow()
	s.awaitFailure("deleted the unread offsets 0 to ")
}

// TestKafkaTombstoneKeys checks that a tombstone either withdraws its address or stops the import.
func TestKafkaTombstoneKeys(t *testing.T) {
	t.Parallel()
	jq := lookRuntime(t, "jq")
	const anna = "anna@example.com"
	tests := []struct {
		key  any
		want string // empty if the import has to stop
	}{
		{anna, anna},
		{"o'brien+news@mail.example.co.uk", "o'brien+news@mail.example.co.uk"},
		{"jürgen@müller.example", "jürgen@müller.example"},
		{`"anna@example.com"`, anna},
		{`{"email": "anna@example.com"}`, anna},
		{`{"schema": {"type": "string"}, "payload": "anna@example.com"}`, anna},
		{`{"email": "anna@example.com", "referrer": "bo@example.com"}`, ""},
		{`{"id": 7}`, ""},
		{"Struct{email=anna@example.com}", ""},
		{"email=anna@example.com", ""},
		{"shop:anna@example.com", ""},
		{"shop|anna@example.com", ""},
		{"users/anna@example.com", ""},
		{"anna@example.com/newsletter", ""},
		{"\x00\x00\x00\x00\x01 anna@example.com", ""}, // Avro with a schema ID
		{"m\ufffdller@example.com", ""},
		{"customer-7", ""},
		{"", ""},
		{nil, ""},
	}

	// Like records from old producers, these records have no timestamp.
	var records bytes.Buffer
	for offset, tt := range tests {
		record := map[string]any{"partition": 0, "offset": offset, "key": tt.key, "payload": nil}
		if err := json.NewEncoder(&records).Encode(record); err != nil {
			t.Fatal(err)
		}
	}
	folder := t.TempDir()
	writeProgram(t, folder, "records", records.String())
	out := mustRun(t, folder, jq, "-c", "-f", checkout(t)+"/examples/streams/kafka.jq", "records")

	lines := json.NewDecoder(strings.NewReader(out))
	for _, tt := range tests {
		var line struct {
			Event struct{ Email string }
			Error string
		}
		if err := lines.Decode(&line); err != nil {
			t.Fatalf("failed to decode the output for key %q: %v", tt.key, err)
		}
		if line.Event.Email != tt.want || (line.Error == "") == (tt.want == "") {
			t.Errorf("kafka.jq output for key %q = %+v, want address %q (an error if empty)",
				tt.key, line, tt.want)
		}
	}
}

// TestRecipeStopsAtErrorOfJq patches events.jq, which all recipes share, to fail on one message.
// The recipe must stop, even though jq would continue with the next message.
func TestRecipeStopsAtErrorOfJq(t *testing.T) {
	t.Parallel()
	s := newMovingShop(t)
	s.log = &fileLog{path: filepath.Join(s.folder, "events.ndjson")}
	s.start()
	s.run(`sed -i 's/subject: .event.email/subject: (.event.email | ascii_downcase)/' events.jq
		echo '{"mail": "anna@example.com"}' >> events.ndjson
		echo '{"email": "bo@example.com"}' >> events.ndjson`)

	s.follow()
	s.awaitFailure("(position 1) may be an opt-out, and can't be recorded: events.jq failed")
	if stored := s.run("cat position"); stored != "" {
		t.Errorf("saved positions = %q, want none", stored)
	}
}

func TestDatabaseRecipe(t *testing.T) {
	t.Parallel()
	s := newMovingShop(t)
	database := startDatabase(t, s.folder, nil)
	s.log = database
	s.start()
	s.follow()
	// change runs SQL statements after expanding "@" to "@example.com".
	change := func(statements string) {
		t.Helper()
		database.sql(t, strings.ReplaceAll(statements, "@", "@example.com"))
	}
	names := []string{"anna", "ben", "cleo", "dora", "emil", "finn", "gus"}
	change("INSERT INTO customers VALUES ('" + strings.Join(names, "@', true), ('") + "@', true)")
	s.want("ALLOW", names...)

	t.Log("scenario: every kind of change, with an unprivileged role and a custom search_path")
	change(`CREATE ROLE app; GRANT ALL ON customers TO app; SET ROLE app;
		UPDATE customers SET newsletter = false WHERE email = 'anna@';
		UPDATE customers SET newsletter = NULL WHERE email = 'ben@';
		DELETE FROM customers WHERE email = 'cleo@';
		UPDATE customers SET email = 'new@' WHERE email = 'dora@';
		UPDATE customers SET email = '' WHERE email = 'emil@';
		UPDATE customers SET email = 'other@' WHERE email = '';
		SET search_path = pg_catalog;
		CREATE TEMPORARY TABLE newsletter_log (LIKE public.customers);
		UPDATE public.customers SET newsletter = false WHERE email = 'finn@';`)
	s.want("WITHDRAWN", "anna", "ben", "cleo", "dora", "new", "emil", "other", "finn")

	t.Log("scenario: a sign-up is confirmed immediately")
	change("INSERT INTO customers VALUES ('hal@', false), ('ida@', false), ('jo@', false)")
	change("UPDATE customers SET newsletter = true WHERE email = 'hal@'")
	s.want("ALLOW", "hal")

	t.Log("scenario: a transaction commits late")
	commit := database.begin(t, `UPDATE customers SET newsletter = true WHERE email LIKE 'ida%';
		UPDATE customers SET newsletter = false WHERE email LIKE 'gus%';`)
	s.run("consentd record withdraw ida@example.com newsletter/email")
	change("UPDATE customers SET newsletter = true WHERE email = 'jo@'")
	s.want("ALLOW", "jo")
	commit()
	s.want("WITHDRAWN", "ida", "gus")

	change("SET ROLE app; TRUNCATE customers")
	s.want("WITHDRAWN", "jo")

	t.Log("scenario: database setups in which the recipe would miss changes")
	for _, trigger := range []string{"log_newsletter", "log_truncate"} {
		change("ALTER TABLE customers ENABLE TRIGGER " + trigger) // doesn't fire for replicated rows
		s.awaitFailure("ENABLE ALWAYS TRIGGER")
		s.follow()
		s.awaitFailure("ENABLE ALWAYS TRIGGER")
		change("ALTER TABLE customers ENABLE ALWAYS TRIGGER " + trigger)
		s.follow()
	}
	s.kill()
	change(`DROP TABLE customers, newsletter_log; DROP FUNCTION log_newsletter;
		CREATE TABLE customers (email text, newsletter boolean) PARTITION BY LIST (email);`)
	database.createTriggers(t)
	s.follow()
	s.awaitFailure("without partitions")
	change("ALTER ROLE shop SET role = app")
	s.follow()
	s.awaitFailure("permission denied for table newsletter_log")
}

// begin runs statements in a transaction, and returns a function that commits it.
func (l *databaseLog) begin(t *testing.T, statements string) (commit func()) {
	t.Helper()
	psql := testexec.CommandContext(t.Context(), "bash", "-c",
		l.settings()+"exec psql -Xq -v ON_ERROR_STOP=1")
	psql.Dir, psql.Stderr = l.folder, t.Output()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	in, err := psql.StdinPipe()
	must(err)
	out, err := psql.StdoutPipe()
	must(err)
	must(psql.Start())
	_, err = io.WriteString(in, "BEGIN; "+statements+"\n\\echo begun\n")
	must(err)
	_, err = bufio.NewReader(out).ReadString('\n')
	must(err)
	return func() {
		t.Helper()
		_, err := io.WriteString(in, "COMMIT;\n\\q\n")
		must(err)
		must(psql.Wait())
	}
}

// TestDatabaseRecipeOnSubscriber fills the table by logical replication from another server.
func TestDatabaseRecipeOnSubscriber(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	s := newMovingShop(t)
	crm, database := startDatabase(t, clitest.ShortDir(t), nil), startDatabase(t, s.folder, nil)
	s.log = database
	s.start()
	s.follow()
	replicated := func(decision string, names ...string) {
		t.Helper()
		const rows = "SELECT * FROM customers ORDER BY email"
		testwait.For(t, "the replication", func() bool { return database.sql(t, rows) == crm.sql(t, rows) })
		s.want(decision, names...)
	}
	for _, name := range []string{"anna", "ben", "cleo", "dora"} {
		crm.write(t, name+"@example.com", true, time.Now())
	}
	s.run("consentd record withdraw emil@example.com newsletter/email --at " +
		time.Now().Add(-time.Hour).Format(time.RFC3339))
	s.run("consentd record withdraw dora@example.com newsletter/email --at " +
		time.Now().Add(-time.Hour).Format(time.RFC3339))
	crm.sql(t, "CREATE PUBLICATION crm FOR TABLE customers")
	database.sql(t, fmt.Sprintf("CREATE SUBSCRIPTION crm CONNECTION 'host=%s user=shop dbname=postgres' "+
		"PUBLICATION crm", crm.folder))
	replicated("ALLOW", "anna", "ben", "cleo")
	s.want("WITHDRAWN", "dora") // the initial sync doesn't count as new consent

	crm.write(t, "anna@example.com", false, time.Now())
	crm.sql(t, "DELETE FROM customers WHERE email LIKE 'ben%'")
	replicated("WITHDRAWN", "anna", "ben")

	t.Log("scenario: two timestamped consents, one replicated after a newer opt-out")
	database.sql(t, "ALTER TABLE customers ADD newsletter_at timestamptz; ALTER SUBSCRIPTION crm DISABLE")
	crm.sql(t, `ALTER TABLE customers ADD newsletter_at timestamptz;
		INSERT INTO customers VALUES ('emil@example.com', true, now()), ('finn@example.com', true, now())`)
	s.run("consentd record withdraw finn@example.com newsletter/email")
	database.sql(t, "ALTER SUBSCRIPTION crm ENABLE")
	replicated("ALLOW", "emil")
	s.want("WITHDRAWN", "finn")

	crm.sql(t, "TRUNCATE customers")
	replicated("WITHDRAWN", "emil", "cleo")
}
