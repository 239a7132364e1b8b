package console

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/server/callers"
)

// menu matches the link to a page in the menu.
var menu = regexp.MustCompile(`<li><a href="/([a-z]+)"`)

// TestRolesDecideOnPages checks which pages and forms each set of roles can access. Each caller's
// token is its name.
func TestRolesDecideOnPages(t *testing.T) {
	t.Parallel()
	text := "callers:\n"
	tests := []struct {
		name, roles string
		start       string
		pages       string // expected menu entries, excluding lists
		forms       string // expected forms on the person page
	}{
		{
			"officer", "check, record, read, erase, observe", "/people", "people policy cluster",
			"withdraw object profile restrict move child correct fact bounce again confirm erase",
		},
		{
			"marketing", "check, refuse, read", "/lists", "people policy",
			"withdraw object profile restrict",
		},
		{"operator", "operate", "/cluster", "policy cluster", ""},
		{"author", "policy", "/policy", "policy", ""},
		{"reader", "read", "/people", "people policy", ""},
	}
	for _, tt := range tests {
		text += "  " + tt.name + ": {roles: [" + tt.roles + "], token_sha256: " +
			callers.HashToken(tt.name) + "}\n"
	}
	list, err := callers.Parse([]byte(text), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	address := newServer(t, callers.Fixed(list))
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			b := newConsole(t, Options{
				SignIn: func(_ context.Context, token string) (*client.Client, error) {
					return dial(t, address, client.WithToken(token)), nil
				},
			})
			b.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
			b.post("/sign-in", http.StatusForbidden, url.Values{"token": {"guess"}})
			b.post("/sign-in", http.StatusSeeOther, url.Values{"token": {tt.name}})
			if start := b.get("/", http.StatusSeeOther).header.Get("Location"); start != tt.start {
				t.Errorf("GET / redirected to %s, want %s", start, tt.start)
			}
			b.CheckRedirect = nil
			b.get("/", http.StatusOK).mustHave(t, "<bdi>"+tt.name+"</bdi>")
			for _, page := range []string{"people", "policy", "cluster"} {
				if !strings.Contains(tt.pages, page) {
					b.get("/"+page, http.StatusForbidden).mustHave(t, "Your role doesn&#39;t allow this")
					continue
				}
				var shown []string
				for _, link := range menu.FindAllStringSubmatch(b.get("/"+page, http.StatusOK).text, -1) {
					if link[1] != "lists" {
						shown = append(shown, link[1])
					}
				}
				if got := strings.Join(shown, " "); got != tt.pages {
					t.Errorf("menu on /%s = %q, want %q", page, got, tt.pages)
				}
			}
			if strings.Contains(tt.pages, "people") {
				b.checkForms(tt.forms)
			}
		})
	}
}

// checkForms checks that a person's page offers exactly the forms in want, and that all other forms
// return 403.
func (b *browser) checkForms(want string) {
	b.t.Helper()
	page := b.find(anna)
	for _, a := range actions {
		if a.Page != "" {
			continue
		}
		may := slices.Contains(strings.Fields(want), a.Name)
		path := page.path + "/record/" + a.Name
		isOffered := may && a.Says != phrase{}
		if offered := strings.Contains(page.text, path+`"`); offered != isOffered {
			b.t.Errorf("person page links to form %s = %t, want %t", a.Name, offered, isOffered)
		}
		if may {
			b.get(path, http.StatusOK)
			continue
		}
		b.get(path, http.StatusForbidden)
		b.post(path, http.StatusForbidden, nil)
	}
}

// TestSignInRequiresServerAuthentication checks that the console rejects all sign-ins if the server
// has authentication disabled.
func TestSignInRequiresServerAuthentication(t *testing.T) {
	t.Parallel()
	address := newServer(t, nil)
	b := newConsole(t, Options{
		SignIn: func(_ context.Context, token string) (*client.Client, error) {
			return dial(t, address, client.WithToken(token)), nil
		},
	})
	if err := b.console.CheckCallers(t.Context()); !errors.Is(err, ErrNoCallers) {
		t.Errorf("CheckCallers() = %v, want ErrNoCallers", err)
	}
	b.post("/sign-in", http.StatusForbidden, url.Values{"token": {"anything"}}).
		mustHave(t, "Nobody can sign in here")
	if page := b.get("/people", http.StatusOK); page.path != "/sign-in" {
		t.Errorf("GET /people without a session ended at %s, want /sign-in", page.path)
	}
}

// TestRemovedTokenShowsNobody opens the pages whose ids come from the session.
func TestRemovedTokenShowsNobody(t *testing.T) {
	t.Parallel()
	var isRemoved atomic.Bool
	reject := grpc.WithChainUnaryInterceptor(func(
		ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
		call grpc.UnaryInvoker, options ...grpc.CallOption,
	) error {
		if isRemoved.Load() {
			return status.Error(codes.Unauthenticated, "unknown token")
		}
		return call(ctx, method, request, reply, conn, options...)
	})
	b := open(t, dial(t, newServer(t, nil), client.WithDialOptions(reject)))
	form := b.find(anna).path + "/record/object"
	_, result := b.say(anna, "object", url.Values{"kind": {"all"}})
	b.get("/people", http.StatusOK).mustHave(t, anna)
	list := b.checkAnnaAndOptOuts(1)

	isRemoved.Store(true)
	for _, path := range []string{"/people", result.path, form, list.path} {
		page := b.get(path, http.StatusForbidden)
		page.mustHave(t, "Your access key isn&#39;t valid any more")
		page.mustLack(t, anna, "Nothing was recorded")
	}

	// An incomplete form is shown again without a call to the server.
	b.post(form, http.StatusForbidden, nil).mustLack(t, anna, "Nothing was recorded")
	b.post("/sign-out", http.StatusOK, nil)
}
