//go:build extra

package e2e

import (
	"bufio"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testexec"
)

// These tests run the Kafka recipe against kfake. The other tests use kcat's mock broker, which has
// no SASL, TLS or retention, and always auto-creates topics.

// fakeKafka is a handle to a running testdata/kafka broker.
type fakeKafka struct {
	kafkaLog
	commands io.Writer
	replies  *bufio.Scanner
	command  string // starts the recipe; defaults to the first command in the docs
}

// newKafkaShop starts a broker and a replica.
func newKafkaShop(t *testing.T, broker string, args ...string) (*movingShop, *fakeKafka) {
	t.Helper()
	cmd := testexec.CommandContext(t.Context(), broker, args...)
	cmd.Stderr = t.Output()
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // killed by the test context

	k := &fakeKafka{commands: in, replies: bufio.NewScanner(out)}
	k.addr = k.reply(t)
	s := newMovingShop(t)
	s.log = k
	s.start()
	return s, k
}

func (k *fakeKafka) reply(t *testing.T) string {
	t.Helper()
	if !k.replies.Scan() {
		t.Fatal("broker exited unexpectedly")
	}
	return k.replies.Text()
}

func (k *fakeKafka) execute(t *testing.T, command string) {
	t.Helper()
	fmt.Fprintln(k.commands, command)
	k.reply(t)
}

func (k *fakeKafka) recipe(t *testing.T) string {
	t.Helper()
	if k.command == "" {
		return k.kafkaLog.recipe(t)
	}
	return k.command
}

// send produces a message, dated 24 hours ago, for each name@example.com.
func (k *fakeKafka) send(t *testing.T, partition int, subscribed bool, names ...string) {
	t.Helper()
	for _, name := range names {
		at := time.Now().Add(-24 * time.Hour)
		k.produce(t, partition, message(t, name+"@example.com", subscribed, at))
	}
}

// followAdvice runs the command suggested by the recipe's last error message.
func (s *movingShop) followAdvice() {
	s.t.Helper()
	_, command, found := strings.Cut(readText(s.t, s.errors), "then run: ")
	if !found {
		s.t.Fatal("recipe error is missing a \"then run: \" suggestion")
	}
	s.run(command)
}

func TestKafkaRecipeWithKfake(t *testing.T) {
	for _, name := range []string{"kcat", "jq"} {
		if _, err := exec.LookPath(name); err != nil {
			t.Fatalf("%s not found: see .ci/run for how to install it", name)
		}
	}
	broker := filepath.Join(t.TempDir(), "kafka")
	mustRun(t, "testdata/kafka", "go", "build", "-buildvcs=false", "-o", broker, ".")

	for name, test := range map[string]func(*testing.T, string){
		"misspelled topic": testMisspelledTopic,
		"retention":        testKafkaRetention,
		"expired marker":   testExpiredMarker,
		"recreated topic":  testRecreatedTopic,
		"tombstones":       testUnreadableTombstone,
		"lag":              testKafkaLag,
		"SASL and TLS":     testKafkaLogin,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, broker)
		})
	}
}

func testMisspelledTopic(t *testing.T, broker string) {
	t.Helper()
	s, kafka := newKafkaShop(t, broker)
	s.run("echo allow.auto.create.topics=true > kcat.conf")

	misspelled := strings.Replace(kafka.recipe(t), "newsletter", "newsleter", 1)
	for _, settings := range []string{"", "export KCAT_CONFIG=kcat.conf\n"} {
		kafka.command = settings + misspelled
		s.follow()
		s.awaitFailure("Unknown topic or partition\nkafka.sh: can't read the topic newsleter")
	}
	if topics := s.run("kcat -L -b " + kafka.addr); strings.Contains(topics, "newsleter") {
		t.Errorf("recipe auto-created the misspelled topic; topics:\n%s", topics)
	}
}

func testKafkaRetention(t *testing.T, broker string) {
	t.Helper()
	s, kafka := newKafkaShop(t, broker)

	t.Log("scenario: first start with one partly expired and one fully expired partition")
	kafka.send(t, 0, true, "old", "older", "anna")
	kafka.send(t, 1, true, "oldest")
	kafka.execute(t, "expire 0 2")
	kafka.execute(t, "expire 1 1")
	s.follow()
	s.want("ALLOW", "anna")
	if log := readText(t, s.errors); !strings.Contains(log, "partition 0 starts at offset 2") {
		t.Errorf("log is missing \"partition 0 starts at offset 2\":\n%s", log)
	}

	t.Log("scenario: messages expire after being consumed")
	s.kill()
	kafka.execute(t, "expire 0 3")
	kafka.send(t, 0, true, "ben")
	s.follow()
	s.want("ALLOW", "ben")

	t.Log("scenario: unread messages expire, including in a previously empty partition")
	s.kill()
	kafka.send(t, 0, false, "anna", "ben", "cleo")
	kafka.send(t, 2, false, "dora")
	kafka.execute(t, "expire 0 6")
	kafka.execute(t, "expire 2 1")
	s.follow()
	s.awaitFailure("offsets 4 to 5 of partition 0\n" +
		"kafka.sh: Kafka has deleted the unread offsets 0 to 0 of partition 2")
	s.followAdvice()
	s.follow()
	s.want("WITHDRAWN", "cleo")
}

func testExpiredMarker(t *testing.T, broker string) {
	t.Helper()
	s, kafka := newKafkaShop(t, broker)
	optOut := message(t, "anna@example.com", false, time.Now().Add(-time.Hour))
	writeProgram(t, s.folder, "message", string(optOut))
	s.run("kcat -P -K '|' -t newsletter -p 0 -X transactional.id=shop -b " + kafka.addr +
		" < message")
	kafka.messages[0] += 2 // the commit marker has an offset too

	s.follow()
	s.awaitRecorded()
	s.want("WITHDRAWN", "anna")
	s.kill()

	kafka.execute(t, "expire 0 2")
	kafka.send(t, 0, false, "ben")
	s.follow()
	s.want("WITHDRAWN", "ben")
}

func testRecreatedTopic(t *testing.T, broker string) {
	t.Helper()
	s, kafka := newKafkaShop(t, broker)
	kafka.send(t, 0, true, "anna", "ben")
	s.follow()
	s.want("ALLOW", "anna")
	s.kill()

	kafka.execute(t, "recreate")
	clear(kafka.messages[:])
	kafka.send(t, 0, false, "anna")
	s.follow()
	s.awaitFailure("ends before the position 0:1")
	s.followAdvice()
	s.follow()
	s.want("WITHDRAWN", "anna")
}

func testUnreadableTombstone(t *testing.T, broker string) {
	t.Helper()
	s, kafka := newKafkaShop(t, broker)
	kafka.send(t, 0, true, "anna", "ben")
	kafka.produce(t, 0, []byte("Struct{email=anna@example.com}|\n"))
	kafka.produce(t, 0, []byte(`{"email": "ben@example.com"}|`+"\n"))

	for range 2 {
		s.follow()
		s.awaitFailure("(position 0:2) may be an opt-out, and can't be recorded: the tombstone")
	}
	s.run("consentd record withdraw anna@example.com newsletter/email; echo 0:2 >> position")
	s.follow()
	s.want("WITHDRAWN", "anna", "ben")
}

func testKafkaLag(t *testing.T, broker string) {
	t.Helper()
	s, kafka := newKafkaShop(t, broker)
	command := pageBlocks(t, "examples/streams/README.md", "./kafka.sh lag")[0]
	want := func(pattern string) {
		t.Helper()
		s.run("set +e; export BROKERS=" + kafka.addr + "\n" + command)
		if metrics := s.run("cat kafka.prom"); !regexp.MustCompile(pattern).MatchString(metrics) {
			t.Errorf("kafka.prom doesn't match %q:\n%s", pattern, metrics)
		}
	}

	kafka.send(t, 1, true, "anna")
	s.follow()
	s.awaitRecorded()
	want(`^(kafka_recipe_lag_\w+{topic="newsletter",partition="\d"} 0\n){8}$`)

	t.Log("scenario: the running recipe keeps saving its offsets")
	kafka.send(t, 1, true, "ben")
	s.awaitRecorded()

	t.Log("scenario: the recipe is stopped and the clock advances by an hour")
	s.kill()
	kafka.send(t, 1, false, "anna", "ben")
	s.run(`sed -i 's/inputs | now/inputs | now + 3600/' kafka.sh`)
	want(`(?s)offsets{[^}]*"1"} 2\n.*seconds{[^}]*"0"} 0\n.*seconds{[^}]*"1"} 3\d{3}\n`)

	kafka.execute(t, "expire 1 4")
	want(`^$`)
}

func testKafkaLogin(t *testing.T, broker string) {
	t.Helper()
	files := testca.New(t).Issue(t, "kafka", func(c *x509.Certificate) {
		c.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 1)}
	})
	s, kafka := newKafkaShop(t, broker, files.Cert, files.Key, "PASSWORD")
	settings := fragments(t, "examples/streams/README.md", "properties")[0]
	kafka.command = strings.Replace(pageBlocks(t, "examples/streams/README.md", "KCAT_CONFIG=")[0],
		"kafka.example:9093", kafka.addr, 1)

	t.Log("scenario: the broker's certificate is signed by an untrusted CA")
	writeProgram(t, s.folder, "kcat.conf", settings)
	testca.New(t).WriteCertificate(t, filepath.Join(s.folder, "kafka-ca.pem"))
	s.follow()
	s.awaitFailure("certificate verify failed")

	t.Log("scenario: the SASL password is wrong")
	s.run("cp '" + files.CA + "' kafka-ca.pem")
	writeProgram(t, s.folder, "kcat.conf", strings.Replace(settings, "PASSWORD", "wrong", 1))
	s.follow()
	s.awaitFailure("SASL authentication error")

	writeProgram(t, s.folder, "kcat.conf", settings)
	s.run(`echo '{"email": "anna@example.com"}' | kcat -F kcat.conf -P -t newsletter -p 0 -b ` +
		kafka.addr)
	kafka.messages[0]++
	s.follow()
	s.want("WITHDRAWN", "anna")
	if log := readText(t, s.errors); strings.Contains(log, "kcat.conf") {
		t.Errorf("log of a healthy recipe unexpectedly mentions kcat.conf:\n%s", log)
	}
}
