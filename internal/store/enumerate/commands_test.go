package enumerate

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/rules/event"
	"google.golang.org/protobuf/encoding/protojson"
)

// commands returns the shell commands that reproduce a history and a check. The CLI can't set an
// arrival time, so each step's time is printed as a comment.
func (t *topic) commands(h history, q question) []string {
	told, _ := t.tell(nil, h)
	lines := []string{policyCommand(q.document(t.firstPolicy()))}
	if t.has("instant") {
		lines = append(lines, "# The events are one write.")
	}

	for _, s := range told {
		lines = append(lines, fmt.Sprintf("# Step %d, at %s", s.index+1, timeText(s.arrived)))
		if told.needsBackupBefore(s) {
			lines = append(lines, "consentd cluster backup earlier.backup")
		}
		lines = append(lines, s.commands(q.testPolicy)...)
	}

	if t.has("renamed") || told.ever(func(s *step) bool { return s.has(lacking | oldName) }) {
		lines = append(lines, policyCommand(q.document(0)))
	}
	if q.yearsLater {
		lines = append(lines, "# At "+timeText(yearsLater))
	}

	check := fmt.Sprintf("consentd check %s %s --similar-goods", idNames[q.id], q.permission())
	if t.has("also") && q.id < 2 {
		check += " --also " + idNames[1-q.id]
	}
	return append(lines, check)
}

func policyCommand(document string) string {
	return fmt.Sprintf("printf %q > policy.yaml\nconsentd policy apply policy.yaml", document)
}

func (s *step) commands(p *testPolicy) (lines []string) {
	switch s.verb {
	case "restore":
		return []string{"consentd cluster restore earlier.backup --replace"}
	case "undo":
		return []string{fmt.Sprintf("consentd import --undo $IMPORT_OF_STEP_%d", s.target+1)}
	case "retract":
		const format = "consentd record retract %s $EVENT_OF_STEP_%d --reason mistake"
		return []string{fmt.Sprintf(format, idNames[s.id], s.target+1)}
	case "policy":
		return []string{policyCommand(p.document(s.words))}
	case "restart":
		return []string{"# Restart consentd serve."}
	case "snapshot":
		return []string{"# Add a replica, and go on with it."}
	}

	for _, e := range s.events() {
		needsFile := s.written.has(imported) || e.Undated
		if needsFile && !s.is("link") {
			lines = append(lines, s.importCommand(&e))
		} else {
			lines = append(lines, s.recordCommand(&e))
		}
	}
	return lines
}

func (s *step) importCommand(e *event.Event) string {
	message := protoevent.Message(e)
	message.Subject = idNames[s.id]
	row := protojson.MarshalOptions{UseProtoNames: true}.Format(message)
	return fmt.Sprintf("echo '%s' > list.ndjson\nconsentd import list.ndjson --format ndjson", row)
}

var methodNames = map[event.Method]string{
	event.MethodWebForm:   "web_form",
	event.MethodPhone:     "phone",
	event.MethodBanner:    "banner",
	event.MethodPreTicked: "pre_ticked",
}

func (s *step) recordCommand(e *event.Event) string {
	command := cmp.Or(eventVerbs[s.verb].command, "set")
	if e.Kind == event.Confirmed {
		command = "confirm"
	}

	parts := append([]string{"consentd record", command, idNames[s.id]}, e.Scope.Permissions...)
	if s.is("link", "never") {
		for _, id := range s.ids[1:] {
			parts = append(parts, idNames[id])
		}
	}
	add := func(isSet bool, part string) {
		if isSet {
			parts = append(parts, part)
		}
	}

	add(e.Kind == event.AttributesSet, factVerbs[s.verb].arguments)
	add(e.Attributes.LastSale != nil, "last_sale="+s.saleDay().Std().UTC().Format(time.DateOnly))
	add(e.Objection == event.ObjectionMarketing, "--marketing")
	add(e.Objection == event.ObjectionProfiling, "objection=profiling")
	add(e.Terms.ValidFrom != 0, "valid_from="+timeText(e.Terms.ValidFrom))
	add(e.Terms.ExpiresAt != 0, "expires_at="+timeText(e.Terms.ExpiresAt))
	add(e.Terms.OverridesRestriction, "overrides_restriction=true")
	add(s.has(everything), "--all")
	add(e.OccurredAt != 0, "--at "+timeText(e.OccurredAt))

	proof := e.Evidence
	add(proof.NoticeHash != "", fmt.Sprintf("notice_hash=%x", proof.NoticeHash))
	add(proof.NoticeVersion != 0, fmt.Sprint("--notice-version ", proof.NoticeVersion))
	add(proof.Method != 0, "--method "+methodNames[proof.Method])
	add(!s.is("never") && proof.Source != "", "--source "+proof.Source)
	add(!s.is("never") && proof.Reference != "", "--proof "+proof.Reference)

	add(e.Stamped, " # sent by a package, with stamped: true")
	add(s.written.has(imported), " # as a row of an import")
	return strings.Join(parts, " ")
}

func timeText(t consent.Time) string { return t.Std().UTC().Format(time.RFC3339Nano) }

func TestCommands(t *testing.T) {
	skipForSingleHistory(t)
	topic, h, err := parseHistory("consent also: link a c; withdraw b before#1; restore#2")
	must(t, err)

	const want = `# Step 1, at 2025-01-15T08:01:00Z
consentd record link a c --source desk
# Step 2, at 2025-02-16T08:01:00Z
consentd cluster backup earlier.backup
consentd record withdraw b news/email --at 2025-01-07T08:01:00Z --source desk
# Step 3, at 2025-03-20T08:01:00Z
consentd cluster restore earlier.backup --replace
consentd check a news/email --similar-goods --also b`

	afterPolicy := topic.commands(h, topic.questions[0])[1:]
	if got := strings.Join(afterPolicy, "\n"); got != want {
		t.Errorf("commands() =\n%s\nwant\n%s", got, want)
	}
}
