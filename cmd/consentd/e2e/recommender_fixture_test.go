package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testnet"
)

// recommenderPolicy takes the oldest valid version of the notice.
const recommenderPolicy = `
notice: {current: %[1]d, min_material: %[1]d}
purposes:
  recommendations:
    channels: {web: }
    bases: [consent]
    profiling_for_marketing: true
    gpc: objection
    expires_after: 13mo
`

// recommenderSite is a replica that requires tokens, and a directory with those tokens.
type recommenderSite struct {
	productionSite
	addr string
	api  string // the address of the HTTP API
	now  time.Time
}

// newRecommenderSite writes app.token, which has the roles of a job in the production checklist.
func newRecommenderSite(t *testing.T, job string) *recommenderSite {
	t.Helper()
	lookRuntime(t, "/usr/bin/python3")
	s := &recommenderSite{
		productionSite: productionSite{folder: t.TempDir()},
		api:            testnet.FreeAddress(t),
		now:            time.Now(),
	}

	const addCaller = "consentd caller add %s --role %s --callers callers.yaml > %[1]s.token\n"
	s.run(t, "umask 077\n"+fmt.Sprintf(addCaller, "app", checklistRoles(t, job))+
		fmt.Sprintf(addCaller, "staff", "check-only,record,erase,policy"))

	s.addr = clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"), "--http-listen", s.api,
		"--callers", filepath.Join(s.folder, "callers.yaml"),
		"--policy", clitest.WriteFile(t, "policy.yaml", fmt.Sprintf(recommenderPolicy, 1))).Addr
	return s
}

// staff runs a command with a token that may record any event.
func (s *recommenderSite) staff(t *testing.T, args ...string) {
	t.Helper()
	clitest.Must(t, s.addr, append(args, "--token-file", filepath.Join(s.folder, "staff.token"))...)
}

// record records events such as "withdraw anna 10", which is Anna's withdrawal of 10 days ago.
func (s *recommenderSite) record(t *testing.T, events ...string) {
	t.Helper()
	for _, event := range events {
		var kind, id string
		var days int
		if _, err := fmt.Sscan(event, &kind, &id, &days); err != nil {
			t.Fatalf("invalid event %q: %v", event, err)
		}

		args := []string{"record", kind, id, "--at", s.daysAgo(days).Format(time.RFC3339)}
		switch kind {
		case "grant":
			args = append(args, "recommendations/web", "--notice-version", "1",
				"--method", "banner", "--source", "shop",
				"--proof", fmt.Sprintf("forms/%x-%d", id, days))
		case "withdraw", "refuse", "object":
			args = append(args, "recommendations/web")
		}
		s.staff(t, args...)
	}
}

func (s *recommenderSite) daysAgo(days int) time.Time { return s.now.UTC().AddDate(0, 0, -days) }

// python runs a program with app.token. It returns the output, followed by the error of a failure.
func (s *recommenderSite) python(t *testing.T, program string) string {
	t.Helper()
	cmd := testexec.CommandContext(t.Context(), "/usr/bin/python3", "-B", "-c", program)
	cmd.Dir = s.folder
	cmd.Env = append(os.Environ(), "CONSENTD_TOKEN_FILE=app.token", "TZ=Asia/Tokyo",
		"PYTHONPATH="+filepath.Join(checkout(t), "clients", "python"))
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Sprintf("%s%v", out, err)
	}
	return string(out)
}
