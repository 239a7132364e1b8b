package listcmd

import (
	"bytes"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/console"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testwait"
)

// TestConsoleMatchesAudit checks that the console produces the same totals and output file as the
// audit command.
func TestConsoleMatchesAudit(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	out := filepath.Join(t.TempDir(), "allowed.csv")
	want := clitest.Decode[AuditOutput](t, clitest.Must(t, addr, "audit", clitest.ShopLists,
		"--format", "auto", "--permission", "newsletter/email", "--notice-version", "3", "--at",
		"2020-01-01", "--date-order", "dmy", "--only", "allow", "--out", out, "-o", "json"))

	page, allowed := uploadToConsole(t, addr, map[string]string{
		"permission": "newsletter/email", "format": "auto", "notice_version": "3",
		"at": "2020-01-01", "date_order": "dmy",
	})
	sums := regexp.MustCompile(`<dd>(\d+)</dd>`).FindAllStringSubmatch(page, -1)
	if len(sums) != 4 {
		t.Fatalf("got %d totals on the result page, want 4:\n%s", len(sums), page)
	}
	rejected, duplicates := 0, 0
	for _, left := range regexp.MustCompile(`"hint">(\d+) ([a-z]+)`).FindAllStringSubmatch(page, -1) {
		rows, _ := strconv.Atoi(left[1]) // the regexp matches only digits
		if left[2] == "duplicates" {
			duplicates = rows
		} else {
			rejected += rows
		}
	}
	got := fmt.Sprintf("%s allowed, %s and %s denied, %d and %d left out", sums[0][1], sums[1][1],
		sums[2][1], rejected, duplicates)
	refused := want.ByReason["WITHDRAWN"] + want.ByReason["OBJECTED_MARKETING"]
	if same := fmt.Sprintf("%d allowed, %d and %d denied, %d and %d left out", want.Allowed,
		want.Denied-refused, refused, want.Rejected, want.Duplicates); got != same ||
		want.Allowed == 0 {
		t.Errorf("console totals = %q, want %q as from audit, with at least 1 allowed", got, same)
	}
	if diff := cmp.Diff(readFile(t, out), allowed); diff != "" {
		t.Errorf("allowed rows mismatch (-audit +console):\n%s", diff)
	}
}

// uploadToConsole audits the example shop's lists through the console. It returns the result page
// and the file of allowed rows.
func uploadToConsole(
	t *testing.T, addr string, fields map[string]string,
) (page, allowed string) {
	t.Helper()
	tenant := ""
	for _, setting := range clitest.SettingsFor(t, addr) {
		if name, found := strings.CutPrefix(setting, "CONSENTD_TENANT="); found {
			tenant = name
		}
	}
	c := clitest.SDK(t, addr, client.WithTimeout(time.Minute))
	var pages *console.Console
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		pages.ServeHTTP(w, r)
	}))
	t.Cleanup(s.Close)
	pages, err := console.New(console.Options{
		Hosts: []string{s.Listener.Addr().String()}, Client: c, Tenant: tenant,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pages.Close)
	jar, _ := cookiejar.New(nil)
	browser := &http.Client{Jar: jar}
	send := func(method, address, kind string, body io.Reader) (text, path string) {
		r, err := http.NewRequestWithContext(t.Context(), method, address, body)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Content-Type", kind)
		r.Header.Set("Sec-Fetch-Site", "same-origin")
		reply, err := browser.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer reply.Body.Close()
		all, err := io.ReadAll(reply.Body)
		if err != nil || reply.StatusCode != http.StatusOK {
			t.Fatalf("%s %s = status %d, %v, want 200:\n%s",
				method, address, reply.StatusCode, err, all)
		}
		return string(all), reply.Request.URL.Path
	}
	send(http.MethodGet, pages.Link(), "", nil)

	var form bytes.Buffer
	parts := multipart.NewWriter(&form)
	for name, value := range fields {
		if err := parts.WriteField(name, value); err != nil {
			t.Fatal(err)
		}
	}
	list, err := os.ReadFile(clitest.ShopLists)
	if err != nil {
		t.Fatal(err)
	}
	file, _ := parts.CreateFormFile("file", filepath.Base(clitest.ShopLists))
	file.Write(list)
	parts.Close()
	page, path := send(http.MethodPost, s.URL+"/lists", parts.FormDataContentType(), &form)
	testwait.For(t, "the result", func() bool {
		page, path = send(http.MethodGet, s.URL+path, "", nil)
		return !strings.HasSuffix(path, "/running")
	})
	allowed, _ = send(http.MethodGet, s.URL+path+"/allowed", "", nil)
	return page, allowed
}
