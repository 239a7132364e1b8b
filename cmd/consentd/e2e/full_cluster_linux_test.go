package e2e

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/console"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const fullClusterPolicy = `
tcf: {vendor: 755, consent: [1, 3, 4], interest: [7]}
purposes:
  stats: {bases: [consent], tcf: [3]}
  ads: {bases: [consent], tcf: [4]}
  service: {bases: [contract], necessary_for_contract: true}
`

// These inputs either accept statistics and refuse ads, or end a contract. WHO, NOW and URL are
// placeholders for the subject id, the current time and the HTTP API address.
const (
	statsYes = `{"subject": "WHO", "kind": "EVENT_KIND_GRANTED", "occurred_at": "NOW", ` +
		`"scope": {"permissions": ["stats"]}, "evidence": {"method": "METHOD_BANNER", ` +
		`"source": "site", "reference": "clicks/1"}}`
	adsNo = `{"subject": "WHO", "kind": "EVENT_KIND_REFUSED", "scope": {"permissions": ["ads"]}}`

	contractEnd = `{"subject": "WHO", "kind": "EVENT_KIND_ATTRIBUTES_SET", "occurred_at": "NOW", ` +
		`"attributes": {"contract_active": false, "country": "DE"}}`

	bannerRequest = `{"events": [` + statsYes + `, ` + adsNo + `]}`

	pythonBanner = `from datetime import datetime, timezone
from consentd import Consentd, FormError
try:
    Consentd("URL").record_form("WHO", {"stats": True, "ads": False}, reference="clicks/1",
        source="site", method="banner", submitted_at=datetime.now(timezone.utc))
except FormError as error:
    print(error)`
	javascriptBanner = `const consentd = new (require('consentd').Consentd)('URL');
consentd.recordForm('WHO', { stats: true, ads: false }, {
  reference: 'clicks/1', source: 'site', method: 'banner', submittedAt: new Date(),
}).catch((error) => console.log(error.message)).finally(() => consentd.close());`
	phpBanner = `<?php require 'vendor/autoload.php';
try {
    (new Consentd\Consentd('URL'))->recordForm('WHO', ['stats' => true, 'ads' => false],
        reference: 'clicks/1', source: 'site', method: 'banner',
        submittedAt: new DateTimeImmutable());
} catch (Consentd\FormError $error) {
    echo $error->getMessage();
}`
	javaBanner = `import io.github.consentd.*;
public class Banner {
  public static void main(String[] args) {
    try (var consentd = Consentd.builder("URL").build()) {
      consentd.recordForm(new Form("WHO", java.util.Map.of("stats", true, "ads", false),
          "clicks/1", "site", Method.BANNER, java.time.Instant.now()));
    } catch (FormException error) {
      System.out.println(error.getMessage());
    }
  }
}`
)

// writePath submits an input and returns the error message shown to the user.
type writePath func(t *testing.T, input string) (message string)

// TestFullClusterRecordsOptOuts fills the memory of one replica, and sends an opt-out together with
// other data on every write path.
func TestFullClusterRecordsOptOuts(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	c := clitest.Plain.Cluster(t, 3, "--policy", clitest.WriteFile(t, "p.yaml", fullClusterPolicy))
	status := c.WaitStatus(t, c.Members[0], "a healthy cluster", clitest.Healthy(3, 3))
	leader, follower, full := c.Member(t, status.Leader), c.Except(status.Leader)[0],
		c.Except(status.Leader)[1]
	web := testnet.FreeAddress(t)
	sidecar := clitest.Plain.Sidecar(t, follower.Addr, "--http-listen", web)
	sdk := clitest.SDK(t, leader.Addr)

	const recorded = "blocking events were recorded"
	command := func(args string) writePath { return viaCommand(leader.Addr, args) }
	tests := []struct {
		name, input string
		path        writePath
		blocked     string // permission that the input revokes
		message     string
	}{
		{"leader", bannerRequest, viaSDK(leader.Addr), "ads", recorded},
		{"follower", bannerRequest, viaSDK(follower.Addr), "ads", recorded},
		{"sidecar", bannerRequest, viaSDK(sidecar.Addr), "ads", recorded},
		{"attributes", `{"events": [` + contractEnd + `]}`, viaSDK(follower.Addr), "service",
			recorded},
		{"http", bannerRequest, viaHTTP("http://" + web + "/v1/events"), "ads", recorded},
		{"signal", `{"subject": "WHO", "signals": {"tc_string": "` + statsOnlyString() + `"}}`,
			viaHTTP("http://" + web + "/v1/signals"), "ads", recorded},
		{"record", "WHO contract_active=false country=DE", func(t *testing.T, input string) string {
			t.Helper()
			return command("record set "+input)(t, "")
		}, "service", recorded},
		{"import", statsYes + "\n" + adsNo, command("import - --format ndjson"), "ads", recorded},
		{"import-attributes", contractEnd, command("import - --format ndjson"), "service", recorded},
		{"import-table", "id,stats,ads,at\nWHO,true,false,NOW\n", command("import-table - " +
			"--id id --answer stats,ads --chosen-at at " +
			"--method banner --source site --proof exports/1"), "ads", recorded},
		{"follow", statsYes + "\n" + adsNo, viaFollow(leader.Addr), "ads", "nearly full"},
		{"follow-attributes", contractEnd, viaFollow(leader.Addr), "service", "nearly full"},
		{"console", "WHO", viaConsole(sdk), "service", recorded},
		{"go", "WHO", viaForm(sdk), "ads", recorded},
		{"python", pythonBanner, viaScript("python", "/usr/bin/python3"), "ads", recorded},
		{"javascript", javascriptBanner, viaScript("javascript", "node"), "ads", recorded},
		{"php", phpBanner, viaScript("php", "php"), "ads", recorded},
		{"java", javaBanner, viaJava, "ads", recorded},
	}

	allows := func(t *testing.T, subject, permission string) bool {
		t.Helper()
		answer, err := sdk.Check(t.Context(), client.Question{
			Subject: subject, Permission: permission, Consistency: consent.Consistency{Full: true},
		})
		if err != nil {
			t.Fatal(err)
		}
		return answer.Allowed
	}
	fill := func(input, subject string) string {
		return strings.NewReplacer("WHO", subject, "URL", "http://"+web,
			"NOW", time.Now().Add(-time.Millisecond).Format(time.RFC3339Nano)).Replace(input)
	}

	longAgo := time.Now().AddDate(0, 0, -3).Format(time.RFC3339)
	for _, subject := range append(namesOf(len(tests)), "validator") {
		clitest.Must(t, leader.Addr, "record", "set", subject, "contract_active=true",
			"--at", longAgo)
		clitest.Must(t, leader.Addr, "record", "grant", subject, "ads", "--at", longAgo,
			"--method", "banner", "--source", "site", "--proof", "clicks/0")
	}

	full.FillMemory(t)
	testwait.For(t, "a rejection", func() bool {
		return viaSDK(leader.Addr)(t, fill(`{"events": [`+statsYes+`]}`, "probe")) != ""
	})

	for i, subject := range namesOf(len(tests)) {
		tt := tests[i]
		t.Run(tt.name, func(t *testing.T) {
			if !allows(t, subject, tt.blocked) {
				t.Fatalf("allows(%s) before the opt-out = false, want true", tt.blocked)
			}
			if got := tt.path(t, fill(tt.input, subject)); !strings.Contains(got, tt.message) {
				t.Errorf("error message = %q, want it to contain %q", got, tt.message)
			}
			for _, permission := range []string{tt.blocked, "stats"} {
				if allows(t, subject, permission) {
					t.Errorf("allows(%s) = true, want false", permission)
				}
			}
		})
	}

	dryRun := strings.Replace(fill(bannerRequest, "validator"), "{", `{"validate_only": true, `, 1)
	if got := viaSDK(leader.Addr)(t, dryRun); got != "" || !allows(t, "validator", "ads") {
		t.Errorf("Write(validate_only) error = %q, want no error and ads still allowed", got)
	}
}

func namesOf(people int) (names []string) {
	for i := range people {
		names = append(names, fmt.Sprint("user-", i))
	}
	return names
}

// statsOnlyString returns a TC string, dated yesterday, that accepts purpose 3 and refuses purpose
// 4.
func statsOnlyString() string {
	day := time.Now().Truncate(24*time.Hour).AddDate(0, 0, -1)
	deciseconds := binary.BigEndian.AppendUint64(nil, uint64(day.Unix()*10))
	date := base64.RawURLEncoding.EncodeToString(deciseconds[2:])[2:] // TCF timestamps are 36 bits.
	return "C" + date + date + "EsACBENAHEsAO_gAEPgAAYgF5wBAABAAgABoAvMC84AgAAgAQAA0AXmAAAA" +
		".IF5wBAABAAgABoAvMAAA"
}

func messageOf(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

func viaSDK(addr string) writePath {
	return func(t *testing.T, input string) string {
		t.Helper()
		request := new(consentv1.WriteEventsRequest)
		if err := protojson.Unmarshal([]byte(input), request); err != nil {
			t.Fatal(err)
		}
		_, err := clitest.SDK(t, addr).Write(t.Context(), request)
		return messageOf(err)
	}
}

func viaForm(sdk *client.Client) writePath {
	return func(t *testing.T, subject string) string {
		t.Helper()
		return messageOf(sdk.RecordForm(t.Context(), client.Form{
			Subject: subject, Choices: map[string]bool{"stats": true, "ads": false},
			Reference: "clicks/1", Source: "site", Method: "banner", SubmittedAt: time.Now(),
		}))
	}
}

// post sends a POST request and returns the response body and the final URL after redirects.
func post(t *testing.T, c *http.Client, to, contentType, body string) (text, at string) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, to, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Content-Type", contentType)
	if c.Jar != nil { // Act like a browser.
		request.Header.Set("Sec-Fetch-Site", "same-origin")
	}

	response, err := c.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(page), response.Request.URL.String()
}

func viaHTTP(to string) writePath {
	return func(t *testing.T, input string) string {
		t.Helper()
		text, _ := post(t, http.DefaultClient, to, "application/json", input)
		return text
	}
}

func viaCommand(addr, args string) writePath {
	return func(t *testing.T, input string) string {
		t.Helper()
		call := clitest.Call{Args: append(strings.Fields(args), "--addr", addr), Stdin: input}
		return call.Run(t).Stderr
	}
}

// interrupter captures a command's output and interrupts the command on the first write.
type interrupter struct {
	strings.Builder
	interrupt context.CancelFunc
}

func (i *interrupter) Write(message []byte) (int, error) {
	i.interrupt()
	return i.Builder.Write(message)
}

// viaFollow runs "import --follow" and interrupts it once it blocks. The opt-out is sent before the
// consent, so that it has been read by then.
func viaFollow(addr string) writePath {
	return func(t *testing.T, input string) string {
		t.Helper()
		lines := strings.Split(input, "\n")
		slices.Reverse(lines)

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		stderr := &interrupter{interrupt: cancel}
		clitest.RunCommand(ctx, []string{"import", "-", "--follow", "--addr", addr},
			strings.NewReader(strings.Join(lines, "\n")), io.Discard, struct{ io.Writer }{stderr},
			func() []string { return nil })
		return stderr.String()
	}
}

// viaConsole submits the console form for editing attributes, then confirms the preview.
func viaConsole(sdk *client.Client) writePath {
	return func(t *testing.T, subject string) string {
		t.Helper()
		site := httptest.NewUnstartedServer(nil)
		pages, err := console.New(console.Options{
			Client: sdk, Hosts: []string{site.Listener.Addr().String()}, AnswerTimeout: time.Minute,
		})
		if err != nil {
			t.Fatal(err)
		}
		defer pages.Close()
		site.Config.Handler = pages
		site.Start()
		defer site.Close()

		browser := site.Client()
		browser.Jar, _ = cookiejar.New(nil)
		link, err := url.Parse(pages.Link())
		if err != nil {
			t.Fatal(err)
		}
		opened, err := browser.Get(site.URL + link.RequestURI())
		if err != nil {
			t.Fatal(err)
		}
		opened.Body.Close()

		const form = "application/x-www-form-urlencoded"
		_, person := post(t, browser, site.URL+"/people", form, "subject="+subject)
		preview, _ := post(t, browser, person+"/record/fact", form, "contract=no&country=DE")
		page, _ := post(t, browser, person+"/record/fact", form, consoleFields(preview).Encode())
		if strings.Contains(page, "Nothing was recorded") {
			t.Error("console page contains \"Nothing was recorded\", want the opt-out recorded")
		}
		return page
	}
}

func viaScript(language, runtime string) writePath {
	return func(t *testing.T, program string) string {
		t.Helper()
		path, folder := lookRuntime(t, runtime), t.TempDir()
		installClient(t, language, folder)
		return mustRun(t, folder, path, writeProgram(t, folder, "banner", program))
	}
}

func viaJava(t *testing.T, program string) string {
	t.Helper()
	folder := t.TempDir()
	writeProgram(t, folder, "Banner.java", program)
	java := compileWithJavaClient(t, folder)
	return mustRun(t, folder, java[0], append(java[1:], "Banner")...)
}
