package e2e

import (
	"fmt"
	"html"
	"io"
	"log/slog"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
)

// checklistTimeout replaces the default timeouts, which a busy machine can exceed. Like them, it is
// shorter than the recommended staleness bound.
const checklistTimeout = 20 * time.Second

const checklistPolicy = `purposes:
  statistics: {bases: [consent]}
  recommendations: {bases: [legitimate_interest], assessment: wiki/1, notice_at_collection: true}
  sharing: {bases: [consent], gpc: objection}
`

// checklistSite is a deployment that follows the production checklist: three replicas with TLS,
// tokens, --join-only and the recommended staleness bound, and a sidecar without a callers file.
type checklistSite struct {
	productionSite
	policy string // path of checklistPolicy

	replicaAddrs  string
	serveCommands []string
	replicas      []*clitest.ServerProcess

	sidecarAddr    string
	sidecarCommand string
	sidecar        *clitest.ServerProcess
}

// newChecklistSite creates the keys and the callers of the install guide, but starts no server.
func newChecklistSite(t *testing.T) *checklistSite {
	t.Helper()
	addrs := []string{testnet.FreeAddress(t), testnet.FreeAddress(t), testnet.FreeAddress(t)}
	s := &checklistSite{
		productionSite: newProductionSite(t, addrs...),
		policy:         clitest.WriteFile(t, "policy.yaml", checklistPolicy),
		replicaAddrs:   strings.Join(addrs, ","),
		serveCommands:  serveCommands(t, addrs),
	}
	s.sidecarAddr = "unix://" + filepath.Join(s.folder, "sidecar.sock")

	var addCaller string
	addCaller, s.sidecarCommand = sidecarCommands(t, s.replicaAddrs, s.sidecarAddr)
	s.run(t, addCaller)
	return s
}

// startServers bootstraps the cluster, applies the checklist's settings, and starts the sidecar.
func (s *checklistSite) startServers(t *testing.T) {
	t.Helper()
	for _, serve := range s.serveCommands {
		s.replicas = append(s.replicas, s.start(t, serve))
	}
	for _, replica := range s.replicas {
		replica.WaitReady(t)
	}

	operator := s.caller(t, "operator", s.replicaAddrs)
	operator.run("cluster status --wait-healthy", "")
	operator.run("policy apply "+s.policy, "version 1")
	setBound := pageBlocks(t, "docs/cluster.md", "cluster set --max-staleness")[0]
	operator.run(strings.TrimPrefix(setBound, "consentd "), "30s")

	s.restartReplicas(t)
	s.startSidecar(t)
}

// restartReplicas does a rolling restart with --join-only and the site's program.
func (s *checklistSite) restartReplicas(t *testing.T) {
	t.Helper()
	for i, serve := range s.serveCommands {
		s.replicas[i].Stop(t)
		s.replicas[i] = s.start(t, serve, "--join-only")
		s.replicas[i].WaitReady(t)
		s.run(t, "consentd cluster status --wait-healthy --ca ca.pem --token-file operator.token "+
			"--addr "+s.replicaAddrs)
	}
}

func (s *checklistSite) startSidecar(t *testing.T) {
	t.Helper()
	s.sidecar = s.start(t, s.sidecarCommand)
	s.sidecar.WaitReady(t)
}

// countedFailure matches the counters of failed calls that alerts watch.
var countedFailure = regexp.MustCompile(
	`(?m)^consentd_(calls_refused|opt_outs_failed)_total\{.*\} [1-9].*$`)

// wantQuiet verifies that no server has counted or logged a rejected call or a failed opt-out.
func (s *checklistSite) wantQuiet(t *testing.T) {
	t.Helper()
	for _, server := range append(slices.Clone(s.replicas), s.sidecar) {
		_, metrics := server.Get(t, "/metrics")
		for _, line := range countedFailure.FindAllString(metrics, -1) {
			if !strings.Contains(line, `role="extra"`) {
				t.Errorf("a server counted a failure, want none: %s", line)
			}
		}
		for _, line := range server.Log.Text.Lines("refused a call") {
			t.Errorf("a server logged a rejected call, want none: %s", line)
		}
	}
}

// checklistCaller calls the replicas or the sidecar with one token.
type checklistCaller struct {
	*testing.T
	site  *checklistSite
	addr  string
	token string // path of the token file, or empty
}

// caller returns the caller whose token is in the file NAME.token. An empty name means no token.
func (s *checklistSite) caller(t *testing.T, name, addr string) *checklistCaller {
	t.Helper()
	c := &checklistCaller{T: t, site: s, addr: addr}
	if name != "" {
		c.token = filepath.Join(s.folder, name+".token")
	}
	return c
}

func (c *checklistCaller) usesSidecar() bool { return strings.HasPrefix(c.addr, "unix:") }

// id returns an id that no other test uses.
func (c *checklistCaller) id(name string) string {
	return name + "-" + regexp.MustCompile(`\W+`).ReplaceAllString(strings.ToLower(c.Name()), "-")
}

func (c *checklistCaller) env() []string {
	env := []string{
		"CONSENTD_ADDR=" + c.addr, "CONSENTD_TOKEN_FILE=" + c.token,
		"CONSENTD_TIMEOUT=" + checklistTimeout.String(),
	}
	if !c.usesSidecar() {
		env = append(env, "CONSENTD_CA="+filepath.Join(c.site.folder, "ca.pem"))
	}
	return env
}

// missingRight matches the messages of a command that had to leave out a part of its job.
var missingRight = regexp.MustCompile(`(?i)permission.denied|unauthenticated|skipped the`)

// run runs a command line, whose output must match the pattern want and not missingRight. The exit
// code must be 0 or one of codes.
func (c *checklistCaller) run(line, want string, codes ...int) (stdout string) {
	c.Helper()
	got := clitest.Call{Args: strings.Fields(line), Env: c.env()}.Run(c.T)

	succeeded := got.Code == 0 || slices.Contains(codes, got.Code)
	isComplete := !missingRight.MatchString(got.Stderr)
	if !succeeded || !isComplete || !regexp.MustCompile(want).MatchString(got.Stdout+got.Stderr) {
		c.Errorf("%s = %+v, want complete success and %q", line, got, want)
	}
	return got.Stdout
}

// start starts a long-running command, and returns the first match of a pattern in its output.
func (c *checklistCaller) start(line, pattern string) (match string) {
	c.Helper()
	var output logtest.Recorder
	cmd := clitest.Plain.Command(c.T, strings.Fields(line)...)
	cmd.Env = append(cmd.Env, c.env()...)
	cmd.Stdout, cmd.Stderr = &output, &output
	c.must(cmd.Start())
	c.Cleanup(func() { kill(cmd) })

	wanted := regexp.MustCompile(pattern)
	testwait.For(c.T, fmt.Sprintf("%s to print %q", line, pattern), func() bool {
		match = wanted.FindString(output.String())
		return match != ""
	})
	return match
}

func (c *checklistCaller) must(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

// dial returns an SDK client.
func (c *checklistCaller) dial(options ...client.Option) *client.Client {
	c.Helper()
	options = append(options, client.WithTokenFile(c.token), client.WithTimeout(checklistTimeout),
		client.WithLogger(slog.New(slog.DiscardHandler)))
	if !c.usesSidecar() {
		config, err := client.TLSFiles{CA: filepath.Join(c.site.folder, "ca.pem")}.Config()
		c.must(err)
		options = append(options, client.WithTLS(config))
	}

	sdk, err := client.Dial(c.Context(), c.addr, options...)
	c.must(err)
	c.Cleanup(sdk.Close)
	return sdk
}

// wantReason verifies the reason of a person's current answer, through the sidecar.
func (c *checklistCaller) wantReason(id, permission, reason string) {
	c.Helper()
	c.site.caller(c.T, "", c.site.sidecarAddr).
		run("check --fully-consistent "+id+" "+permission, `\b`+reason+`\b`, cli.ExitDenied)
}

// consoleUser is a browser that is signed in to a console.
type consoleUser struct {
	*checklistCaller
	browser *http.Client
	origin  string
}

func (c *checklistCaller) openConsole() *consoleUser {
	c.Helper()
	link := c.start("console --no-browser", `http://\S+ `)
	parsed, err := url.Parse(strings.TrimSpace(link))
	c.must(err)
	cookies, err := cookiejar.New(nil)
	c.must(err)

	u := &consoleUser{c, &http.Client{Jar: cookies}, "http://" + parsed.Host}
	u.open(parsed.RequestURI(), nil)
	return u
}

// open gets a page or submits a form. It returns the final path, and the page's main element.
func (u *consoleUser) open(path string, form url.Values) (finalPath, main string) {
	u.Helper()
	method := http.MethodGet
	if form != nil {
		method = http.MethodPost
	}
	request, err := http.NewRequestWithContext(u.Context(), method, u.origin+path,
		strings.NewReader(form.Encode()))
	u.must(err)
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	request.Header.Set("Origin", u.origin)

	response, err := u.browser.Do(request)
	u.must(err)
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	u.must(err)

	_, main, _ = strings.Cut(string(page), "<main")
	main, _, _ = strings.Cut(main, "</main>")
	if response.StatusCode != http.StatusOK {
		u.Fatalf("%s %s = status %d, want 200:\n%s", method, path, response.StatusCode, main)
	}
	return response.Request.URL.Path, main
}

var hiddenField = regexp.MustCompile(`<input type="hidden" name="([^"]+)" value="([^"]*)"`)

// consoleFields returns the hidden fields of a page's forms.
func consoleFields(page string) url.Values {
	fields := url.Values{}
	for _, field := range hiddenField.FindAllStringSubmatch(page, -1) {
		fields.Add(field[1], html.UnescapeString(field[2]))
	}
	return fields
}
