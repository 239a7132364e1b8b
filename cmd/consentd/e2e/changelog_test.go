package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
)

// TestStepForRevivedConsents runs the changelog's filter. Only 0.12.0 and earlier store a revived
// consent, so the test writes the lines of subject history itself.
func TestStepForRevivedConsents(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	lookRuntime(t, "jq")

	// An event is "KIND [PERMISSION [REFERENCE]]", and its day is its position. The prefix "-"
	// marks a retracted event. want has the positions of the selected events.
	people := []struct{ name, history, want string }{
		{"withdrawn", "GRANTED ads f/1, WITHDRAWN ads, GRANTED ads f/1, GRANTED ads f/1", "3 4"},
		{"refused", "GRANTED ads f/1, REFUSED ads, GRANTED ads f/1", "3"},
		{"objected", "GRANTED ads f/1, OBJECTED, GRANTED ads f/1", "3"},
		{"suppressed", "GRANTED ads f/1, SUPPRESSED, GRANTED ads f/1", "3"},
		{"invalidated", "GRANTED ads f/1, INVALIDATED ads, GRANTED ads f/1", "3"},
		{"copied first", "GRANTED ads f/1, GRANTED ads f/1, WITHDRAWN ads, GRANTED ads f/1", "4"},
		{"erased", "ERASED, GRANTED ads f/1", "2 after erasure"},
		{"loyal", "GRANTED ads f/1, GRANTED ads f/1", ""},
		{"resubscribed", "GRANTED ads f/1, WITHDRAWN ads, GRANTED ads f/2, GRANTED ads f/2", ""},
		{"other permission", "GRANTED ads f/1, WITHDRAWN ads, GRANTED news f/1", ""},
		{"no reference", "GRANTED ads, WITHDRAWN ads, GRANTED ads", ""},
		{"wrong opt-out", "GRANTED ads f/1, -WITHDRAWN ads, GRANTED ads f/1", ""},
		{"wrong erasure", "-ERASED, GRANTED ads f/1", ""},
		{"repaired", "GRANTED ads f/1, WITHDRAWN ads, -GRANTED ads f/1", ""},
	}

	var histories strings.Builder
	want := map[string]string{}
	for _, person := range people {
		for i, event := range strings.Split(person.history, ", ") {
			histories.WriteString(historyLine(t, person.name, i+1, event))
		}
		if person.want != "" {
			want[person.name] = person.want
		}
	}

	folder := t.TempDir()
	writeProgram(t, folder, "histories.ndjson", histories.String())
	script := "set -eo pipefail\nconsentd() { cat histories.ndjson; }\n" +
		pageBlocks(t, "CHANGELOG.md", "resent.ndjson")[0]
	if out, err := runScript(t, folder, script); err != nil {
		t.Fatalf("the changelog's commands failed: %v\n%s", err, out)
	}

	got := selectedEvents(t, filepath.Join(folder, "resent.ndjson"))
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("selected events mismatch (-want +got):\n%s", diff)
	}
}

const copiesPolicy = `
purposes:
  ads: {bases: [consent], profiling_for_marketing: true, notice: {current: 2, min_material: 2}}
  digest: {bases: [consent], direct_marketing: true, double_opt_in: true}
`

// copiedHistories has the events of each id in the order of their arrival. An event is "KIND TIME
// SOURCE PERMISSION NOTICE", and all have the same reference.
var copiedHistories = map[string]string{
	"cut": "refused 09:14:05 settings ads 2, granted 09:14:40.25 settings ads 2, " +
		"granted 09:14:00 crm ads 2",
	"dated": "granted 09:14:40 settings digest 2, confirmed 09:20:00 settings digest 2, " +
		"confirmed 00:00:00 crm digest 2",
	"outdated": "granted 09:14:40.25 settings ads 1, granted 09:14:40 crm ads 2",
	"harmless": "granted 09:14:40.25 settings ads 2, granted 09:14:00 crm ads 2",
	"withdrawn": "granted 09:14:20.25 settings ads 2, granted 09:14:00 crm ads 2, " +
		"withdrawn 09:14:00 crm ads 2",
	"overtaken": "refused 09:14:05 settings ads 2, granted 09:14:40.25 crm ads 2, " +
		"granted 09:14:00 settings ads 2",
}

// TestStepForEarlierCopies lets the last release record a sync's copies, and repairs them as the
// changelog says. The sync then runs again.
func TestStepForEarlierCopies(t *testing.T) {
	testlong.SkipUnlessFull(t)
	t.Parallel()
	lookRuntime(t, "jq")

	var events, ids strings.Builder
	for subject, history := range copiedHistories {
		fmt.Fprintln(&ids, subject)
		for event := range strings.SplitSeq(history, ", ") {
			w := strings.Fields(event)
			fmt.Fprintf(&events, `{"subject": %q, "kind": %q, "occurred_at": "2026-12-07T%sZ", `+
				`"scope": {"permissions": [%q]}, "evidence": {"method": "email", "source": %q, `+
				`"reference": "forms/1", "notice_version": %s}}`+"\n",
				subject, w[0], w[1], w[3], w[2], w[4])
		}
	}
	folder, data := t.TempDir(), t.TempDir()
	list := writeProgram(t, folder, "ids.txt", ids.String())
	sync := []string{"import", writeProgram(t, folder, "crm.ndjson", events.String())}

	old := clitest.LastRelease.Replica(t, data)
	clitest.Must(t, old.Addr, "policy", "apply", clitest.WriteFile(t, "p.yaml", copiesPolicy))
	clitest.Must(t, old.Addr, sync...)
	old.Stop(t)

	addr := clitest.Plain.Replica(t, data).Addr
	wantAllowed := func(when, want string) {
		t.Helper()
		var got []string
		for _, permission := range []string{"ads", "digest"} {
			allowed := clitest.Must(t, addr, "segment", permission, "--in", list)
			got = append(got, strings.Fields(allowed)...)
		}
		if slices.Sort(got); strings.Join(got, " ") != want {
			t.Errorf("allowed ids %s = %q, want %s", when, got, want)
		}
	}
	wantAllowed("before the repair", "harmless outdated")

	steps := pageBlocks(t, "CHANGELOG.md", "copies.ndjson")[0]
	script := "set -eo pipefail\n" + strings.Replace(steps, "--dry-run", "--yes", 1) +
		"! grep harmless copies.ndjson"
	if out, err := runScript(t, folder, script, "CONSENTD_ADDR="+addr); err != nil {
		t.Fatalf("the changelog's commands failed: %v\n%s", err, out)
	}
	wantAllowed("after the repair", "cut dated harmless")

	clitest.Must(t, addr, sync...)
	wantAllowed("after the next sync", "cut dated harmless")
}

// historyLine returns an event as subject history --ids prints it.
func historyLine(t *testing.T, subject string, position int, description string) string {
	t.Helper()
	description, isRetracted := strings.CutPrefix(description, "-")
	words := strings.Fields(description)

	event := map[string]any{
		"kind":        words[0],
		"occurred_at": fmt.Sprintf("2026-03-%02dT10:00:00.000Z", position),
	}
	if len(words) > 1 {
		event["scope"] = map[string]any{"permissions": words[1:2]}
	}
	if len(words) > 2 {
		event["evidence"] = map[string]any{"reference": words[2]}
	}

	line := map[string]any{"subject": subject, "position": position, "event": event}
	if isRetracted {
		line["retracted_at"] = "2026-04-01T10:00:00.000Z"
	}
	text, err := json.Marshal(line)
	if err != nil {
		t.Fatal(err)
	}
	return string(text) + "\n"
}

// selectedEvents returns the positions of each id's events in an events file.
func selectedEvents(t *testing.T, file string) map[string]string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	selected := map[string]string{}
	for line := range strings.Lines(string(text)) {
		var event struct {
			Subject      string `json:"subject"`
			Position     int    `json:"position"`
			AfterErasure bool   `json:"after_erasure"`
		}
		if err := json.Unmarshal([]byte(line), &event); err != nil {
			t.Fatal(err)
		}

		positions := fmt.Sprint(selected[event.Subject], " ", event.Position)
		if event.AfterErasure {
			positions += " after erasure"
		}
		selected[event.Subject] = strings.TrimSpace(positions)
	}
	return selected
}
