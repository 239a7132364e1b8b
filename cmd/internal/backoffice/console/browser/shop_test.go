package browser

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chromedp/chromedp"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/console"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const shopFiles = "../../../../../examples/shop/"

// shop is the example shop, backed by a dedicated replica.
type shop struct {
	t       *testing.T
	dir     string
	address string         // replica address
	client  *client.Client // authenticated as shop-checkout

	stopConsole func() // stops the console started by officer
}

// consentd returns a command that runs the binary named by $CONSENTD.
func consentd(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	program := os.Getenv("CONSENTD")
	if program == "" {
		t.Fatal("set CONSENTD to the binary, or run make test-browser")
	}
	cmd := testexec.Command(program, args...)
	cmd.Env = slices.DeleteFunc(os.Environ(), func(setting string) bool {
		return strings.HasPrefix(setting, "CONSENTD_") // don't inherit the caller's settings
	})
	return cmd
}

// start starts a server and returns the path of its log file. The server receives SIGTERM when stop
// is called or the test ends.
func start(t *testing.T, dir string, args ...string) (log string, stop func()) {
	t.Helper()
	file, err := os.CreateTemp(dir, "log")
	if err != nil {
		t.Fatal(err)
	}
	cmd := consentd(t, args...)
	cmd.Stderr = file
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	stop = func() {
		if cmd.ProcessState != nil {
			return
		}
		cmd.Process.Signal(syscall.SIGTERM)
		if err := cmd.Wait(); err != nil {
			text, _ := os.ReadFile(file.Name())
			t.Errorf("consentd %s exited with %v after SIGTERM, want success:\n%s",
				args[0], err, text)
		}
		file.Close()
	}
	t.Cleanup(stop)
	return file.Name(), stop
}

// newShop starts a replica with the shop's policy and callers.
func newShop(t *testing.T) *shop {
	t.Helper()
	skipWithoutChromium(t)
	s := &shop{t: t, dir: shortDir(t)}
	s.address = "unix://" + filepath.Join(s.dir, "s")
	s.addCaller("shop-checkout", "check,record,read")
	s.addCaller("mara.vogel", "officer")
	s.addCaller("jonas.brandt", "marketing")
	start(t, s.dir, "serve", "--data-dir", filepath.Join(s.dir, "data"), "--listen", s.address,
		"--ops-listen", "127.0.0.1:0", "--callers", s.callers(), "--policy", s.policy(),
		"--max-staleness=30s")
	var err error
	s.client, err = s.dial(t.Context(), s.token("shop-checkout"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.client.Close)
	testwait.For(t, "the replica to be ready", func() bool {
		_, err := s.client.Check(t.Context(),
			client.Question{Subject: anna, Permission: "newsletter/email"})
		return err == nil
	})
	return s
}

// shortDir returns a temporary directory whose path is short enough for Unix sockets.
func shortDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "shop")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func (s *shop) callers() string { return filepath.Join(s.dir, "callers.yaml") }

const noticeText = "https://shop.example/privacy/3"

// policy writes a copy of the shop's policy with the titles and notice URL that the tests expect,
// and returns its path.
func (s *shop) policy() (path string) {
	s.t.Helper()
	text, err := os.ReadFile(shopFiles + "policy.yaml")
	if err != nil {
		s.t.Fatal(err)
	}
	text = regexp.MustCompile(`(?m)^    title: .*\n`).ReplaceAll(text, nil)

	// Disable consent expiry, because the customer fixture uses fixed dates and the server uses the
	// real clock.
	text = regexp.MustCompile(`(?m)^    expires_after: .*\n`).ReplaceAll(text, nil)

	for name, title := range map[string]string{
		"newsletter":         "{en: Newsletter, de: Newsletter}",
		"recommendations":    "{en: Product recommendations, de: Produktempfehlungen}",
		"ad_personalization": "{en: Personalised ads, de: Personalisierte Werbung}",
		"crm_storage":        "{en: Customer records, de: Kundenakte}",
	} {
		purpose := []byte("\n  " + name + ":\n")
		text = bytes.Replace(text, purpose, fmt.Appendf(purpose, "    title: %s\n", title), 1)
	}
	text = bytes.Replace(text, []byte("min_material: 2}"), []byte("min_material: 2, texts: {3: "+
		noticeText+"}}\ncontroller: \"Beispiel-Shop GmbH\\nMarkt 1\\n50667 Köln\""), 1)
	path = filepath.Join(s.dir, "policy.yaml")
	if err := os.WriteFile(path, text, 0o644); err != nil {
		s.t.Fatal(err)
	}
	return path
}

// addCaller creates a caller and writes its token to a file.
func (s *shop) addCaller(name, roles string) {
	s.t.Helper()
	out, err := consentd(s.t, "caller", "add", name, "--role", roles, "--callers", s.callers()).Output()
	if err != nil {
		s.t.Fatal(err)
	}
	if err := os.WriteFile(s.tokenFile(name), out, 0o600); err != nil {
		s.t.Fatal(err)
	}
}

func (s *shop) tokenFile(name string) string { return filepath.Join(s.dir, name+".token") }

func (s *shop) token(name string) string {
	s.t.Helper()
	token, err := os.ReadFile(s.tokenFile(name))
	if err != nil {
		s.t.Fatal(err)
	}
	return strings.TrimSpace(string(token))
}

func (s *shop) dial(ctx context.Context, token string) (*client.Client, error) {
	return client.Dial(ctx, s.address, client.WithoutWaiting(), client.WithToken(token),
		client.WithTimeout(time.Minute), client.WithLogger(slog.New(slog.DiscardHandler)))
}

// record writes events for one person.
func (s *shop) record(person string, events ...*consentv1.Event) {
	s.t.Helper()
	for _, e := range events {
		e.Subject = person
	}
	_, err := s.client.Write(s.t.Context(), &consentv1.WriteEventsRequest{Events: events})
	if err != nil {
		s.t.Fatal(err)
	}
}

// events returns a person's history.
func (s *shop) events(person string) []*consentv1.RecordedEvent {
	s.t.Helper()
	reply, err := consentv1.NewRecordServiceClient(s.client.Conn()).ListEvents(s.t.Context(),
		&consentv1.ListEventsRequest{Subject: person, Consistency: &consentv1.Consistency{
			Requirement: &consentv1.Consistency_FullyConsistent{FullyConsistent: true},
		}})
	if err != nil {
		s.t.Fatal(err)
	}
	return reply.GetEvents()
}

// isAllowed checks a permission through the client API.
func (s *shop) isAllowed(person, permission string) bool {
	s.t.Helper()
	answer, err := s.client.Check(s.t.Context(),
		client.Question{Subject: person, Permission: permission})
	if err != nil {
		s.t.Fatal(err)
	}
	return answer.Allowed
}

// customer returns the events of a person who makes a purchase, subscribes and receives a
// newsletter.
func customer() []*consentv1.Event {
	at := func(day, hour, minute int) *timestamppb.Timestamp {
		return timestamppb.New(time.Date(2026, time.March, day, hour, minute, 0, 0, time.UTC))
	}
	newsletter := &consentv1.Scope{Permissions: []string{"newsletter/email"}}
	yes, country := true, "DE"
	return []*consentv1.Event{
		{
			Kind: consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET, OccurredAt: at(2, 9, 14),
			Attributes: &consentv1.Attributes{
				Relationship:      consentv1.Relationship_RELATIONSHIP_CUSTOMER,
				ContractActive:    &yes,
				OptOutNoticeGiven: &yes, AddressFromSale: &yes, Country: &country,
			},
		},
		{
			Kind: consentv1.EventKind_EVENT_KIND_GRANTED, OccurredAt: at(2, 9, 14),
			Scope: &consentv1.Scope{Permissions: []string{"newsletter/email", "recommendations/web"}},
			Evidence: &consentv1.Evidence{
				Method: consentv1.Method_METHOD_WEB_FORM, Source: "checkout", Reference: "forms/8812",
				NoticeVersion: 3,
			},
		},
		{
			Kind: consentv1.EventKind_EVENT_KIND_REFUSED, OccurredAt: at(2, 9, 14),
			Scope: &consentv1.Scope{Permissions: []string{"ad_personalization/web"}},
		},
		{
			Kind: consentv1.EventKind_EVENT_KIND_CONFIRMED, OccurredAt: at(2, 9, 21),
			Scope: newsletter,
		},
		{
			Kind: consentv1.EventKind_EVENT_KIND_USED, OccurredAt: at(15, 8, 0), Scope: newsletter,
			Evidence: &consentv1.Evidence{Reference: "campaign-2026-03"},
		},
	}
}

// officer starts "consentd console" with the officer's token and opens the printed link in a new
// tab.
func (s *shop) officer() *tab {
	s.t.Helper()
	log, stop := start(s.t, s.dir, "console", "--addr", s.address, "--token-file",
		s.tokenFile("mara.vogel"), "--timezone", "Europe/Berlin", "--timeout", pageTimeout.String())
	var link []string
	testwait.For(s.t, "the console URL", func() bool {
		text, _ := os.ReadFile(log)
		link = regexp.MustCompile(`is at (http://\S+) `).FindStringSubmatch(string(text))
		return link != nil
	})
	b := newTab(s.t)
	b.do(chromedp.Navigate(link[1]))
	b.wait(`location.pathname === "/people"`)
	s.stopConsole = stop
	return b
}

// team starts a shared console that requires sign-in. It doesn't use TLS, because browsers treat
// loopback addresses as secure.
func (s *shop) team() (address string) {
	s.t.Helper()
	var pages *console.Console
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		pages.ServeHTTP(w, r)
	}))
	s.t.Cleanup(server.Close)
	var err error
	pages, err = console.New(console.Options{
		Hosts: []string{server.Listener.Addr().String()}, SignIn: s.dial, AnswerTimeout: pageTimeout,
	})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(pages.Close)
	return server.URL
}
