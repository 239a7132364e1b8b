package clients_test

import (
	"bufio"
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
)

// page is a PHP page that runs one permission check.
const page = `<?php require 'vendor/autoload.php';
(new Consentd\Consentd(getenv('CONSENTD_URL')))->allowed('anna', 'news/email');`

var (
	phpServer  = regexp.MustCompile(`\((http://.*)\) started`)
	unanswered = regexp.MustCompile(`consentd: no reply .*server(?: \((\d+) failed checks|$)`)
)

// TestPHPLog verifies that failed checks are logged once per minute, even though PHP discards its
// clients after each request. If the counter can't be stored, every failure is logged.
func TestPHPLog(t *testing.T) {
	t.Parallel()
	project := install(t, "php-checkout").project
	if err := os.WriteFile(filepath.Join(project, "page.php"), []byte(page), 0o600); err != nil {
		t.Fatal(err)
	}
	away := httptest.NewServer(nil)
	away.Close()
	temporary := t.TempDir()
	for _, tt := range []struct {
		name, temporary string
		lines           int
		questions       string // failure count in the last log line
	}{
		{"first minute", temporary, 1, ""},
		{"next minute", temporary, 1, "10"},
		{"no temporary directory", "/nowhere", 10, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			counts, _ := filepath.Glob(filepath.Join(temporary, "consentd-*", "*"))
			for _, path := range counts { // backdate the last log line
				if err := os.WriteFile(path, []byte("1766400000 000000009\n"), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			server := testexec.CommandContext(t.Context(), "php", "-S", "127.0.0.1:0", "page.php")
			server.Dir = project
			server.Env = append(os.Environ(), "CONSENTD_URL="+away.URL, "TMPDIR="+tt.temporary)
			log, err := server.StderrPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := server.Start(); err != nil {
				t.Fatal(err)
			}
			var lines int
			var questions string
			for scanner := bufio.NewScanner(log); scanner.Scan(); {
				if started := phpServer.FindStringSubmatch(scanner.Text()); started != nil {
					for range 10 {
						reply, err := http.Get(started[1])
						if err != nil {
							t.Fatal(err)
						}
						_ = reply.Body.Close()
					}
					_ = server.Process.Kill()
				}
				if line := unanswered.FindStringSubmatch(scanner.Text()); line != nil {
					lines, questions = lines+1, line[1]
				}
			}
			_ = server.Wait()
			if lines != tt.lines || questions != tt.questions {
				t.Errorf("got %d log lines with final failure count %q, want %d with %q",
					lines, questions, tt.lines, tt.questions)
			}
		})
	}
}

// TestPHPTokenFile checks the error messages for a missing or malformed token file.
func TestPHPTokenFile(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	if _, err := exec.LookPath("php"); err != nil && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
	broken := filepath.Join(t.TempDir(), "broken")
	if err := os.WriteFile(broken, []byte("two words"), 0o600); err != nil {
		t.Fatal(err)
	}
	for file, want := range map[string]string{
		"missing": "missing): Failed to open stream: No such file or directory",
		broken:    broken + " must contain only the token",
	} {
		out, err := exec.CommandContext(t.Context(), "php", "-r", `
			spl_autoload_register(
				fn ($name) => require 'php/src/' . basename(strtr($name, '\\', '/')) . '.php');
			$report = function ($error) { echo $error->getMessage(); };
			(new Consentd\Consentd('http://127.0.0.1:1', $argv[1], timeout: 0.01, onError: $report))
				->allowed('anna', 'news');`, file).CombinedOutput()
		if err != nil || !strings.Contains(string(out), want) {
			t.Errorf("php output = %q, %v, want it to contain %q", out, err, want)
		}
	}
}

// TestPHPReplacedToken checks that the next request has the new token. The other clients test this
// with their streams.
func TestPHPReplacedToken(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	lookFor(t, "php", "php")
	var tokens []string
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		tokens = append(tokens, r.Header.Get("Authorization"))
		_, _ = io.WriteString(w, yes)
	}))
	defer server.Close()

	out, err := exec.CommandContext(t.Context(), "php", "-r", `
		spl_autoload_register(
			fn ($name) => require 'php/src/' . basename(strtr($name, '\\', '/')) . '.php');
		$consentd = new Consentd\Consentd($argv[1], $argv[2], timeout: 60);
		foreach (['old', 'new'] as $token) {
			file_put_contents($argv[2], $token);
			$consentd->allowed('anna', 'news/email');
		}`, server.URL, filepath.Join(t.TempDir(), "token")).CombinedOutput()
	if err != nil || len(out) > 0 {
		t.Fatalf("php = %q, %v, want no output", out, err)
	}

	server.Close() // waits for the handler
	if diff := cmp.Diff([]string{"Bearer old", "Bearer new"}, tokens); diff != "" {
		t.Errorf("tokens mismatch (-want +got):\n%s", diff)
	}
}

// TestPHPIds checks that only strings and numbers are accepted as ids. PHP would otherwise coerce
// an array to the string "Array".
func TestPHPIds(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	if _, err := exec.LookPath("php"); err != nil && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
	var ids []string
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		ids = append(ids, regexp.MustCompile(`\["[^]]*"\]`).FindAllString(string(body), -1)...)
	}))
	defer server.Close()
	command := exec.CommandContext(t.Context(), "php", "-r", `
		spl_autoload_register(
			fn ($name) => require 'php/src/' . basename(strtr($name, '\\', '/')) . '.php');
		$consentd = new Consentd\Consentd($argv[1], onError: fn () => null);
		$text = new class { public function __toString(): string { return 'cookie-82'; } };
		$consentd->allowed('anna', 'news', [81, $text, null, '']);
		try {
			$consentd->segment('news', [1001, $text])->next();
		} catch (Consentd\ConsentdError) {
		}
		foreach ([['cookie-81'], [], 8.1, true, new stdClass] as $id) {
			$asks = [fn () => $consentd->allowed('anna', 'news', alsoKnownAs: [$id])];
			if (!is_scalar($id)) { // others are bad rows, and no mistakes of the program
				$asks[] = fn () => $consentd->segment('news', ['anna', $id])->next();
			}
			foreach ($asks as $ask) {
				try {
					$ask();
					echo json_encode($id), " is an id\n";
				} catch (TypeError) {
				}
			}
		}`, server.URL)
	if out, err := command.CombinedOutput(); err != nil || len(out) > 0 {
		t.Errorf("php output = %q, %v, want no output and no error", out, err)
	}
	server.Close()
	want := []string{`["news"]`, `["81","cookie-82",""]`, `["1001","cookie-82"]`}
	if diff := cmp.Diff(want, ids); diff != "" {
		t.Errorf("ids sent to the server mismatch (-want +got):\n%s", diff)
	}
}

// TestPHPBadRows checks that segment rows with invalid ids are counted and logged once.
func TestPHPBadRows(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	if _, err := exec.LookPath("php"); err != nil && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
	out, err := exec.CommandContext(t.Context(), "php", "-r", `
		spl_autoload_register(
			fn ($name) => require 'php/src/' . basename(strtr($name, '\\', '/')) . '.php');
		$consentd = new Consentd\Consentd('http://127.0.0.1:7436');
		$rows = [true, 1.5, 2.0 ** 53, INF, NAN, '', null, "\xff"];
		echo count([...$consentd->segment('news', $rows)]), " allowed, $consentd->withoutId left out";
	`).CombinedOutput()
	if text := string(out); err != nil || strings.Count(text, "usable id") != 1 ||
		!strings.Contains(text, "0 allowed, 8 left out") {
		t.Errorf("php output = %q, %v, want one warning, 0 rows allowed and 8 skipped", out, err)
	}
}

// TestPHPLogsUnknownSubjectsOnce checks that withdrawals for unknown subjects are logged once.
func TestPHPLogsUnknownSubjectsOnce(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	if _, err := exec.LookPath("php"); err != nil && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte(`{"revision": "AQAAAAAAAAABAAAAAAAAAAI",
			"effects": ["EFFECT_APPLIED"], "unknown_subjects": [0]}`))
	}))
	defer server.Close()
	out, err := exec.CommandContext(t.Context(), "php", "-r", `
		spl_autoload_register(
			fn ($name) => require 'php/src/' . basename(strtr($name, '\\', '/')) . '.php');
		$consentd = new Consentd\Consentd($argv[1]);
		foreach (['anna', 'ben', 'cleo'] as $person) $consentd->withdraw($person, 'news');
	`, server.URL).CombinedOutput()
	if err != nil || strings.Count(string(out), "without a record") != 1 {
		t.Errorf("php output = %q, %v, want one unknown-subject warning", out, err)
	}
}

// TestPHPNamesFromRequests simulates swapped arguments, which turn every subject into a distinct
// unknown permission. Logging must stay bounded, because each separately logged name also creates a
// file.
func TestPHPNamesFromRequests(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	lookFor(t, "php", "php")
	command := exec.CommandContext(t.Context(), "php", "-d", "error_log=", "-r", `
		spl_autoload_register(
			fn ($name) => require 'php/src/' . basename(strtr($name, '\\', '/')) . '.php');
		for ($i = 0; $i < 300; $i++) {
			Consentd\Log::unanswered(new Consentd\ConsentdError("id-$i", 'UNKNOWN_PERMISSION'));
		}
		Consentd\Log::unanswered(new Consentd\ConsentdError('outage'));`)
	out, err := command.CombinedOutput()
	kept := regexp.MustCompile(`(?s)id-0\n.*id-1\n.*outage\n`)
	if lines := bytes.Count(out, []byte("\n")); err != nil || lines > 30 || !kept.Match(out) {
		t.Errorf("php: got error %v and %d log lines, want nil and at most 30, including id-0, "+
			"id-1 and outage:\n%.300s", err, lines, out)
	}
}

// TestPHPHangingConnection checks that a withdrawal succeeds despite a hung connection, such as an
// idle connection dropped by a firewall.
func TestPHPHangingConnection(t *testing.T) {
	t.Parallel()
	runner := install(t, "php")
	var used sync.Map
	server := serveConnections(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if _, again := used.LoadOrStore(connectionOf(r), true); again {
			<-r.Context().Done()
			return
		}
		_, _ = io.WriteString(w, `{"revision": "AQ", "effects": ["EFFECT_APPLIED"]}`)
	})
	defer server.Close()
	command := exec.CommandContext(t.Context(), "php", "-r", `require 'vendor/autoload.php';
		$consentd = new Consentd\Consentd($argv[1], writeTimeout: 2);
		$consentd->withdraw('anna', 'news/email');
		$consentd->withdraw('ben', 'news/email');`, server.URL)
	command.Dir = runner.project
	if out, err := command.CombinedOutput(); err != nil {
		t.Errorf("withdraw() with a hung connection failed: %v\n%s", err, out)
	}
}

// TestPHPComparesAtTheEnd checks that a page batches its comparisons and sends them after its
// output.
func TestPHPComparesAtTheEnd(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	if _, err := exec.LookPath("php"); err != nil && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
	var sizes []int
	var last string
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		last = string(body)
		sizes = append(sizes, strings.Count(last, `"subject"`))
		_, _ = io.WriteString(w, `{"differences": [{"index": 0, "reason": "REASON_NO_CONSENT"}]}`)
	}))
	defer server.Close()
	out, err := exec.CommandContext(t.Context(), "php", "-d", "error_log=/dev/null", "-r", `
		spl_autoload_register(
			fn ($name) => require 'php/src/' . basename(strtr($name, '\\', '/')) . '.php');
		$consentd = new Consentd\Consentd($argv[1], onDifference: function ($difference) {
			echo " $difference->subject";
		});
		for ($i = 0; $i < 102; $i++) {
			$consentd->compare("customer-$i", 'news', '1');
		}
		$consentd->compare(null, 'news', true);
		$consentd->compare("\xff", 'news', true);
		echo ' page';`, server.URL).CombinedOutput()
	server.Close()
	if want := " customer-0 page customer-100"; err != nil || string(out) != want ||
		!slices.Equal(sizes, []int{100, 2}) {
		t.Errorf("php output = %q, %v with batch sizes %d, want %q with [100 2]",
			out, err, sizes, want)
	}
	if !strings.Contains(last, `"unanswered":2`) {
		t.Errorf("last request = %s, want the 2 invalid ids reported as unanswered", last)
	}
}

// TestPHPListsWithGaps checks that sparse arrays from array_unique or array_filter are sent as JSON
// arrays. By default, PHP encodes them as objects.
func TestPHPListsWithGaps(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	if _, err := exec.LookPath("php"); err != nil && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
	var signals []string
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		signals = append(signals, regexp.MustCompile(`"signals":[^}]*}`).FindString(string(body)))
	}))
	defer server.Close()

	out, err := exec.CommandContext(t.Context(), "php", "-r", `
		spl_autoload_register(
			fn ($name) => require 'php/src/' . basename(strtr($name, '\\', '/')) . '.php');
		$consentd = new Consentd\Consentd($argv[1], onError: fn () => null);
		$signals = ['vendors' => array_unique([8, 8, 755]), 'gpp_sid' => array_filter([0, 2])];
		$consentd->allowed('anna', 'news', signals: $signals);
		$consentd->compare('anna', 'news', true, signals: $signals);`, server.URL).CombinedOutput()
	if err != nil {
		t.Errorf("php failed: %v\n%s", err, out)
	}

	server.Close()
	const want = `"signals":{"vendors":[8,755],"gpp_sid":[2]}`
	if diff := cmp.Diff([]string{want, want}, signals); diff != "" {
		t.Errorf("signals sent to the server mismatch (-want +got):\n%s", diff)
	}
}

// TestPHPLogsEndOfOutage checks that a later PHP request logs the recovery, exactly once.
func TestPHPLogsEndOfOutage(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	lookFor(t, "php", "php")
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/down/") {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		_, _ = io.WriteString(w, `{"results": [{"permission": "news", "answer":
			{"allowed": true, "decision": "DECISION_ALLOW", "reason": "REASON_CONSENT"}}]}`)
	}))
	defer server.Close()

	// The namespace overrides the SAPI name and the clock.
	const script = `namespace Consentd;
		define('Consentd\PHP_SAPI', $argv[1]);
		function time() { return 1766400000 + $GLOBALS['second']; }
		spl_autoload_register(
			fn ($name) => require 'php/src/' . basename(strtr($name, '\\', '/')) . '.php');
		foreach (array_slice($argv, 3) as $second) {
			echo "[$second]";
			(new Consentd($argv[2] . ($second == 0 ? '/down' : '')))->allowed('anna', 'news');
		}`
	for sapi, processes := range map[string][]string{
		"cli": {"0 3 6 9"}, "fpm-fcgi": {"0", "3", "6", "9"},
	} {
		temporary := t.TempDir()
		var log []byte
		for _, seconds := range processes {
			args := []string{"-d", "error_log=", "-r", script, sapi, server.URL}
			args = append(args, strings.Fields(seconds)...)
			php := testexec.CommandContext(t.Context(), "php", args...)
			php.Env = append(os.Environ(), "TMPDIR="+temporary)
			out, err := php.CombinedOutput()
			if err != nil {
				t.Fatalf("php failed: %v\n%s", err, out)
			}
			log = append(log, out...)
		}

		const want = "[3][6]consentd: checks are succeeding again\n[9]"
		if !bytes.HasSuffix(log, []byte(want)) {
			t.Errorf("%s: log = %q, want suffix %q", sapi, log, want)
		}
	}
}
