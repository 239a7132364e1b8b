package clustercmd

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli/checkcmd"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testwait"
)

const (
	halfWayForm = " --method web_form --source shop --notice-version 3"
	halfWayYes  = "grant ID recommendations/web newsletter/phone ad_personalization/web --proof f1" +
		halfWayForm
	halfWayCustomer = "set ID relationship=customer address_from_sale=true opt_out_notice_given=true"
	halfWayChild    = "set ID birth_date=2014-05-04"
	// listed is a consent event encoded as an NDJSON line.
	listed = `{"subject":"ID","kind":"EVENT_KIND_GRANTED","scope":{"permissions":["newsletter/phone"]},` +
		`"evidence":{"method":"METHOD_WEB_FORM","source":"fair","reference":"f9","notice_version":3}}`
)

// halfWayCases are command sequences, each for a single person.
var halfWayCases = []struct{ commands []string }{
	{commands: []string{halfWayYes}},
	{commands: []string{"grant ID newsletter/phone --proof f1 --at 2026-01-10" + halfWayForm}},
	{commands: []string{"grant ID newsletter/phone notice_hash=" + strings.Repeat("0a", 32) +
		halfWayForm}},
	{commands: []string{"grant ID newsletter/phone --proof f1 expires_at=2199-01-01" + halfWayForm}},
	{commands: []string{halfWayYes, "grant ID newsletter/phone --proof f1 valid_from=2199-01-01" +
		halfWayForm}},
	{commands: []string{halfWayYes + " --at 2026-01-10", "withdraw ID --all", halfWayYes}},
	{commands: []string{halfWayYes + " --at 2026-01-10", "refuse ID newsletter/phone",
		halfWayYes + " --explicit"}},
	{commands: []string{halfWayYes + " --at 2026-01-10", "withdraw ID --all --at 2026-02-10",
		halfWayYes + " --at 2026-03-10"}},
	{commands: []string{halfWayYes + " --at 2026-01-10", "erase ID --at 2026-02-10",
		halfWayYes + " --at 2026-03-10"}},
	{commands: []string{halfWayYes + " --at 2026-01-10", "link ID other.ID",
		"withdraw other.ID --all --at 2026-02-10", halfWayYes + " --at 2026-03-10"}},
	{commands: []string{"link ID other.ID",
		"grant other.ID recommendations/web --proof f1 --at 2026-01-10" + halfWayForm,
		"withdraw ID --all --at 2026-02-10",
		"grant ID newsletter/phone --proof f1 --at 2026-03-10" + halfWayForm}},
	{commands: []string{"withdraw ID --all --at 2026-02-10", halfWayYes + " --at 2026-03-10",
		halfWayYes + " --at 2026-01-10"}},
	{commands: []string{halfWayYes, "withdraw ID --all",
		"grant ID newsletter/phone --proof f2" + halfWayForm}},
	{commands: []string{halfWayYes + " --at 2026-01-10", "invalidate ID newsletter/phone",
		halfWayYes}},
	{commands: []string{halfWayYes, "grant ID newsletter/phone --method bought_list --source x"}},
	{commands: []string{"request ID newsletter/email",
		"grant ID newsletter/email --proof f1" + halfWayForm, "confirm ID newsletter/email --method email"}},
	{commands: []string{"grant ID newsletter/email --proof f1 --at 2026-01-10" + halfWayForm,
		"confirm ID newsletter/email --method email --proof f1 --at 2026-01-11",
		"withdraw ID newsletter/email",
		"grant ID newsletter/email --proof f2" + halfWayForm,
		"confirm ID newsletter/email --method email --proof f1"}},
	{commands: []string{halfWayYes, "use ID newsletter/phone --proof f1"}},
	{commands: []string{"grant ID newsletter/phone --notice-version 3",
		"evidence ID newsletter/phone --method phone --source hotline --proof c1"}},

	{commands: []string{halfWayCustomer, "set ID contract_active=true", "set ID contract_active=false"}},
	{commands: []string{halfWayCustomer, "object ID --all", "lift-objection ID --all --proof l1"}},
	{commands: []string{halfWayCustomer, "object ID --all --at 2026-01-10",
		"lift-objection ID --all --proof l1 --at 2026-01-12",
		"object ID --all", "lift-objection ID --all --proof l1"}},
	{commands: []string{halfWayCustomer, halfWayYes, "object ID --all objection=profiling"}},
	{commands: []string{halfWayCustomer, "lift-objection ID --all objection=profiling --proof l1"}},
	{commands: []string{halfWayCustomer, "object ID --all objection=processing",
		"grounds ID --all --proof g1"}},
	{commands: []string{halfWayCustomer, "suppress ID --at 2026-01-10",
		"unsuppress ID --proof u1 --at 2026-01-12", "suppress ID",
		"unsuppress ID --proof u1"}},
	{commands: []string{halfWayCustomer, "restrict ID --at 2026-01-10",
		"unrestrict ID --proof u1 --at 2026-01-12", "restrict ID",
		"unrestrict ID --proof u1"}},
	{commands: []string{halfWayCustomer, "undeliverable ID channels=post --at 2026-01-10",
		"deliverable ID channels=post --proof d1 --at 2026-01-12", "undeliverable ID channels=post",
		"deliverable ID channels=post --proof d1"}},
	{commands: []string{halfWayCustomer, "set ID last_sale=2026-07-24"}},

	{commands: []string{halfWayChild, halfWayYes, "set ID guardian_authorised=true --proof g1"}},
	{commands: []string{halfWayChild + " guardian_authorised=true", halfWayYes,
		"set ID guardian_authorised=true"}},
	{commands: []string{halfWayChild, halfWayYes, "set ID guardian_authorised=true --at 2026-01-10",
		"set ID guardian_authorised=false", "set ID guardian_authorised=true"}},
	{commands: []string{halfWayChild, halfWayYes, "set ID guardian_authorised=true",
		"set ID newsletter/phone guardian_authorised=false"}},
	{commands: []string{halfWayChild, halfWayYes, "set ID newsletter/phone guardian_authorised=true"}},
	{commands: []string{"set ID birth_date=1948-05-04 guardian_authorised=false", halfWayYes}},
	{commands: []string{"set ID country=DE birth_date=2011-05-04", halfWayYes, "set ID country=AT"}},

	{commands: []string{halfWayCustomer, halfWayYes, "erase ID"}},
	{commands: []string{halfWayCustomer, halfWayYes, "erase ID", halfWayYes}},
	{commands: []string{halfWayYes, "link ID other.ID"}},
	{commands: []string{halfWayYes, "unlink ID"}},
	{commands: []string{halfWayYes, "retract GRANTED"}},
	{commands: []string{strings.Replace(listed, "}", `},"occurred_at":"2026-01-01T00:00:00Z"`, 1)}},
	{commands: []string{halfWayYes, "withdraw ID --all", listed}},
	{commands: []string{halfWayYes, strings.Replace(listed, "GRANTED", "WITHDRAWN", 1)}},
}

// TestMixedVersionWrites writes every kind of event through the first upgraded replica of a
// mixed-version cluster. That replica must never allow a permission that a fresh cluster on this
// version denies, or one on the last release.
func TestMixedVersionWrites(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	reference := clitest.Plain.NewCluster(t).Add(t, "--bootstrap-expect", "1")
	reference.Start(t)
	released := clitest.LastRelease.NewCluster(t).Add(t, "--bootstrap-expect", "1")
	released.Start(t)

	allowed := make([][]string, len(halfWayCases))
	for i, tt := range halfWayCases {
		for _, command := range tt.commands {
			mustWriteHalfWay(t, reference.Addr, i, command)
			mustWriteHalfWay(t, released.Addr, i, command)
		}
		allowedBefore := halfWayAnswers(t, released.Addr, i)
		allowed[i] = slices.DeleteFunc(halfWayAnswers(t, reference.Addr, i), func(p string) bool {
			return !slices.Contains(allowedBefore, p)
		})
	}

	c := clitest.LastRelease.Cluster(t, 3)
	status := c.WaitStatus(t, c.Members[0], "a cluster of three", clitest.Healthy(3, 3))
	upgraded := c.Except(status.Leader)[0]
	runAs(t, c, upgraded, clitest.Plain)
	wronglyAllowed := func(i int) []string {
		return slices.DeleteFunc(halfWayAnswers(t, upgraded.Addr, i), func(p string) bool {
			return slices.Contains(allowed[i], p)
		})
	}

	for i, tt := range halfWayCases {
		for _, command := range tt.commands {
			mustWriteHalfWay(t, upgraded.Addr, i, command)
		}
		if more := wronglyAllowed(i); len(more) > 0 {
			t.Errorf("after %q, the mixed-version cluster allows %q, want them denied",
				tt.commands, more)
		}
	}

	for _, m := range c.Except(upgraded.ID) {
		runAs(t, c, m, clitest.Plain)
	}
	for i, tt := range halfWayCases {
		testwait.For(t, fmt.Sprintf("no wrong ALLOW after %q", tt.commands), func() bool {
			return len(wronglyAllowed(i)) == 0
		})
	}
	wantSameState(t, c)
}

// mustWriteHalfWay runs a command that has to succeed, unless the server ignores its event.
func mustWriteHalfWay(t *testing.T, addr string, number int, command string) {
	t.Helper()
	got := writeHalfWay(t, addr, number, command)
	if got.Code != 0 && !strings.Contains(got.Stderr, "(the reference is --proof") {
		t.Errorf("command %q in case %q = %+v, want success", command,
			halfWayCases[number].commands, got)
	}
}

// writeHalfWay runs one command of a test case: either an NDJSON line to import or an event to
// record.
func writeHalfWay(t *testing.T, addr string, number int, command string) clitest.Result {
	t.Helper()
	id := fmt.Sprint("person-", number)
	command = strings.ReplaceAll(command, "ID", id)
	if strings.HasPrefix(command, "{") {
		list := clitest.WriteFile(t, "list.ndjson", command+"\n")
		return clitest.Ask(t, addr, "import", list, "--format", "ndjson", "--at", "2026-01-05")
	}
	if kind, isRetraction := strings.CutPrefix(command, "retract "); isRetraction {
		event, _ := clitest.FindEvent(t, addr, id, kind)
		return clitest.Ask(t, addr, "record", "retract", id, event, "--reason", "a mistake")
	}
	return clitest.Ask(t, addr, append([]string{"record"}, strings.Fields(command)...)...)
}

// halfWayAnswers returns the allowed permissions for a test case's subject.
func halfWayAnswers(t *testing.T, addr string, number int) (allowed []string) {
	t.Helper()
	out := clitest.Decode[checkcmd.Output](t, clitest.Ask(t, addr, "check",
		fmt.Sprint("person-", number), "newsletter/email", "newsletter/post", "newsletter/phone",
		"recommendations/web", "ad_personalization/web", "--similar-goods", "--fully-consistent",
		"-o", "json").Stdout)
	for _, d := range out.Decisions {
		if d.Allowed {
			allowed = append(allowed, d.Permission)
		}
	}
	return allowed
}
