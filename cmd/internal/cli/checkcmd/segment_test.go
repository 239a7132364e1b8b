package checkcmd

import (
	"bufio"
	"bytes"
	"context"
	"encoding/csv"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testrapid"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func TestSegment(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	clitest.Must(t, addr, "record", "set", "berta", "relationship=customer")
	clitest.Must(t, addr, "record", "set", "Dora@Example.com", "relationship=customer")
	ids := "anna\nberta\n" + strings.Repeat("x", 300) + "\ndora@example.com\ncustomer-undefined\n"

	list := clitest.Call{
		Args: []string{"segment", "newsletter/post", "--in", "-"}, Stdin: ids,
		Env: clitest.SettingsFor(t, addr),
	}
	table := list.Run(t)
	if table.Code != cli.ExitDone || table.Stdout != "berta\ndora@example.com\n" ||
		!strings.Contains(table.Stderr, "5 ids: 2 allowed, 1 denied, 2 unusable") ||
		!strings.Contains(table.Stderr, "unset variable") {
		t.Errorf("segment = %+v, want success with 2 allowed, 1 denied, 2 unusable", table)
	}

	list.Args = append(list.Args, "-o", "json")
	out := clitest.Decode[segmentOutput](t, list.Run(t).Stdout)
	if out.Revision == "" || out.PolicyVersion != 1 {
		t.Errorf("segment -o json = %+v, want a revision and policy version 1", out)
	}
	out.Revision = ""
	want := segmentOutput{
		Permission: "newsletter/post", Subjects: 5, Allowed: 2, Denied: 1, Unusable: 2,
		PolicyVersion: 1, ByReason: map[string]int{"LEGITIMATE_INTEREST": 2, "NO_RELATIONSHIP": 1},
	}
	if diff := cmp.Diff(want, out); diff != "" {
		t.Errorf("segment output mismatch (-want +got):\n%s", diff)
	}

	users := clitest.WriteFile(t, "users.csv", "Name;Id\nA;anna\nB;berta\n")
	decided := filepath.Join(t.TempDir(), "decided.csv")
	clitest.Must(t, addr, "segment", "newsletter/post", "--in", users, "--column", "Id",
		"--only", "all", "--out", decided)
	text, err := os.ReadFile(decided)
	const wantText = "subject,decision,reason\n" +
		"anna,DENY,NO_RELATIONSHIP\nberta,ALLOW,LEGITIMATE_INTEREST\n"
	if err != nil || string(text) != wantText {
		t.Errorf("ReadFile(decided.csv) = %q, %v, want %q", text, err, wantText)
	}

	for name, args := range map[string][]string{
		"no such column":     {"newsletter/post", "--in", users, "--column", "Mail"},
		"no such file":       {"newsletter/post", "--in", "nowhere.csv"},
		"no such permission": {"newsletter/pigeon", "--in", users, "--column", "Id"},
		"onto itself":        {"newsletter/post", "--in", users, "--column", "Id", "--out", users},
	} {
		if got := clitest.Ask(t, addr, append([]string{"segment"},
			args...)...); got.Code == cli.ExitDone ||
			got.Stderr == "" {
			t.Errorf("%s: segment = %+v, want an error", name, got)
		}
	}
}

// TestLargeSegment sends more chunks than can be in flight.
func TestLargeSegment(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	const idBytes = 250
	const subjects = 30_001
	var ids bytes.Buffer
	for i := range subjects {
		fmt.Fprintf(&ids, "u%0*d\n", idBytes-1, i+1)
	}
	got := clitest.Call{
		Args:  []string{"segment", "newsletter/email", "--in", "-", "-o", "json"},
		Stdin: ids.String(), Env: clitest.SettingsFor(t, addr),
	}.Run(t)
	if got.Code != cli.ExitDone {
		t.Fatalf("segment exit code = %d, want 0; stderr:\n%s", got.Code, got.Stderr)
	}
	out := clitest.Decode[segmentOutput](t, got.Stdout)
	if out.Subjects != subjects || out.Denied != subjects ||
		out.ByReason["NO_CONSENT"] != subjects {
		t.Errorf("segment = %+v, want all ids denied with NO_CONSENT; stderr:\n%s", out, got.Stderr)
	}
}

// TestSegmentNamesUnusedIDs checks that segment reports unused id columns and suggests the flags to
// include them.
func TestSegmentNamesUnusedIDs(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	users := clitest.WriteFile(t, "users.csv", "email,customer,mobile phone,city\n"+
		"anna@example.com,1001,,Berlin\nberta@example.com,1002,,Bonn\n")
	clitest.Must(t, addr, "record", "set", "anna@example.com", "relationship=customer")
	clitest.Must(t, addr, "record", "object", "1001", "--all")
	args := []string{"segment", "newsletter/post", "--in", users, "--column", "email"}
	for _, tt := range []struct{ flags, allowed, hint string }{
		{"", "anna@example.com\n", `"customer", "mobile phone". To check their opt-outs too, ` +
			`add --also-column customer --also-column "mobile phone"` + "\n"},
		{"--also-column customer", "", `in "mobile phone". To check their opt-outs too, ` +
			`add --also-column "mobile phone"` + "\n"},
	} {
		got := clitest.Ask(t, addr, append(args, strings.Fields(tt.flags)...)...)
		if got.Code != cli.ExitDone || got.Stdout != tt.allowed ||
			strings.Count(got.Stderr, tt.hint) != 1 || strings.Contains(got.Stderr, "city") {
			t.Errorf("segment %s = %+v, want stdout %q and hint %q",
				tt.flags, got, tt.allowed, tt.hint)
		}
	}
}

// fakeBatches denies people with an objection under any id, and allows everybody else.
type fakeBatches struct {
	consentv1.UnimplementedPermissionServiceServer
	objected   []string
	release010 bool // ignore aliases, like release 0.1.0
}

func (f *fakeBatches) BatchCheck(
	_ context.Context, r *consentv1.BatchCheckRequest,
) (*consentv1.BatchCheckResponse, error) {
	reply := &consentv1.BatchCheckResponse{
		Revision: consent.Revision{Epoch: 1, Index: 1}.String(), PolicyVersion: 3,
	}
	for _, question := range r.GetQuestions() {
		item := &consentv1.BatchCheckItem{}
		reply.Items = append(reply.Items, item)
		ids := []string{question.GetSubject()}
		if !f.release010 && len(question.GetAlsoKnownAs()) > 0 {
			ids = append(ids, question.GetAlsoKnownAs()...)
			item.Considered = &consentv1.Considered{AlsoKnownAs: uint32(len(ids) - 1)}
		}
		answer := allowed
		objected := func(id string) bool { return slices.Contains(f.objected, id) }
		if slices.ContainsFunc(ids, objected) {
			answer = &consentv1.Answer{
				Decision: consentv1.Decision_DECISION_DENY,
				Reason:   consentv1.Reason_REASON_OBJECTED_MARKETING,
			}
		}
		item.Results = []*consentv1.CheckResult{{
			Permission: question.GetPermissions()[0],
			Result:     &consentv1.CheckResult_Answer{Answer: answer},
		}}
	}
	return reply, nil
}

func startFakeBatches(t *testing.T, fake *fakeBatches) (addr string) {
	t.Helper()
	return clitest.StartFake(t, func(s *grpc.Server) {
		consentv1.RegisterPermissionServiceServer(s, fake)
	})
}

// TestSegmentWithAliases runs segment with alias columns. One customer has objected under an
// email address, and another under a phone number.
func TestSegmentWithAliases(t *testing.T) {
	t.Parallel()
	fake := &fakeBatches{objected: []string{"berta@example.com", "+491713920001"}}
	users := clitest.WriteFile(t, "users.csv", "Phone;Customer;E-Mail\n"+
		";1001;anna@example.com\n"+
		";1002;berta@example.com\n"+
		"+49 171 3920001;1003;\n"+
		";;dora@example.com\n"+
		";1005;"+strings.Repeat("x", 300)+"\n"+
		";1006;\n"+
		";null;\n")
	args := []string{
		"segment", "newsletter/email", "--in", users, "--column", "customer",
		"--also-column", "e-mail", "--also-column", "phone", "--addr", startFakeBatches(t, fake),
	}
	got := clitest.Run(t, args...)
	if got.Code != cli.ExitDone || got.Stdout != "1001\n1006\n" {
		t.Errorf("segment = %+v, want success with 1001 and 1006 allowed", got)
	}
	for _, want := range []string{
		"7 ids: 2 allowed, 2 denied, 3 unusable, at revision AQAAAAAAAAABAAAAAAAAAAE", "users.csv:5: ",
		"users.csv:6: ", "users.csv:8: ",
	} {
		if !strings.Contains(got.Stderr, want) {
			t.Errorf("segment stderr = %q, want it to contain %q", got.Stderr, want)
		}
	}
	decided := filepath.Join(t.TempDir(), "decided.csv")
	got = clitest.Run(t, append(args, "-o", "json", "--only", "all", "--out", decided)...)
	out := clitest.Decode[segmentOutput](t, got.Stdout)
	want := segmentOutput{
		Permission: "newsletter/email", Subjects: 7, Allowed: 2, Denied: 2, Unusable: 3,
		ByReason: map[string]int{"CONSENT": 2, "OBJECTED_MARKETING": 2}, PolicyVersion: 3,
		Revision: consent.Revision{Epoch: 1, Index: 1}.String(),
	}
	if diff := cmp.Diff(want, out); diff != "" {
		t.Errorf("segment output mismatch (-want +got):\n%s", diff)
	}
	text, err := os.ReadFile(decided)
	const wantText = "subject,decision,reason\n1001,ALLOW,CONSENT\n1002,DENY,OBJECTED_MARKETING\n" +
		"1003,DENY,OBJECTED_MARKETING\n,REJECTED,missing id\n" +
		"1005,REJECTED,id is too long: 300 bytes (limit 256)\n1006,ALLOW,CONSENT\n" +
		`null,REJECTED,"the id ""null"" is a marker for a missing value: fill in the person's id"` +
		"\n"
	if diff := cmp.Diff(wantText, string(text)); err != nil || diff != "" {
		t.Errorf("ReadFile(decided.csv) error = %v, mismatch (-want +got):\n%s", err, diff)
	}

	missing := clitest.Run(t, append(args, "--also-column", "mobile")...)
	const remedy = `column "mobile" not found (available: "Phone", "Customer", "E-Mail")`
	if missing.Code != cli.ExitFailed || !strings.Contains(missing.Stderr, remedy) {
		t.Errorf("segment --also-column mobile = %+v, want ExitFailed with %q", missing, remedy)
	}
}

// TestSegmentByTwoIDs checks against a real server that --also-column applies an objection recorded
// under a customer's email address.
func TestSegmentByTwoIDs(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	clitest.Must(t, addr, "record", "set", "1001", "relationship=customer")
	clitest.Must(t, addr, "record", "set", "1002", "relationship=customer")
	clitest.Must(t, addr, "record", "object", "berta@example.com", "--all")
	users := clitest.WriteFile(t, "users.csv",
		"customer,email\n1001,anna@example.com\n1002,Berta@Example.com\n1003,\n")
	args := []string{"segment", "newsletter/post", "--in", users, "--column", "customer"}
	if got := clitest.Must(t, addr, args...); got != "1001\n1002\n" {
		t.Errorf("segment --column customer = %q, want 1001 and 1002", got)
	}
	if got := clitest.Must(t, addr, append(args, "--also-column", "email")...); got != "1001\n" {
		t.Errorf("segment --also-column email = %q, want only 1001", got)
	}
	args[1] = "newsletter/pigeon"
	got := clitest.Ask(t, addr, append(args, "--also-column", "email")...)
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr,
		`permission "newsletter/pigeon"`) {
		t.Errorf("segment newsletter/pigeon = %+v, want an unknown permission error", got)
	}
}

// TestSegmentWithRowsOfOneSubject uses several rows per customer, each with a different address. An
// opt-out or an invalid cell in one row applies to all of the customer's rows.
func TestSegmentWithRowsOfOneSubject(t *testing.T) {
	t.Parallel()
	addr := startFakeBatches(t, &fakeBatches{objected: []string{"berta@example.com"}})
	users := clitest.WriteFile(t, "users.csv", "customer,email\n"+
		"1001,anna@example.com\n1002,bert@example.com\n1003,carla@example.com\n"+
		"1002,berta@example.com\n1003,"+strings.Repeat("x", 300)+"\n")
	got := clitest.Run(t, "segment", "newsletter/email", "--in", users, "--column", "customer",
		"--also-column", "email", "--addr", addr)
	if got.Stdout != "1001\n" || !strings.Contains(got.Stderr, "1 allowed, 2 denied, 2 unusable") {
		t.Errorf("segment = %+v, want only 1001 allowed, 2 denied, 2 unusable", got)
	}
}

func TestCSVCellMatchesEncodingCSV(t *testing.T) {
	piece := rapid.SampledFrom([]string{
		"a", "7", ",", `"`, "\r", "\n", " ", "\t", "\u00a0", "\u2003", "ü", "\xff", `\.`, ";", "+",
	})
	testrapid.Check(t, func(t *rapid.T) {
		cells := rapid.SliceOfN(rapid.SliceOfN(piece, 0, 4), 20, 20).Draw(t, "cells")
		for _, pieces := range cells {
			text := strings.Join(pieces, "")

			var want strings.Builder
			if err := csv.NewWriter(&want).WriteAll([][]string{{text, "x"}}); err != nil {
				t.Fatal(err)
			}
			if got := csvCell(text) + ",x\n"; got != want.String() {
				t.Fatalf("row with csvCell(%q) = %q, want %q", text, got, want.String())
			}
		}
	})
}

// TestUnfinishedSegmentPrintsWholeLines checks that a failed or interrupted run never prints a
// partial line. A truncated id could be the id of a person who has opted out.
func TestUnfinishedSegmentPrintsWholeLines(t *testing.T) {
	var printed bytes.Buffer
	s := segment{lines: bufio.NewWriterSize(&printed, outputBufferBytes)}
	for id := 1; printed.Len() < 3*outputBufferBytes; id++ {
		if err := s.writeLine(fmt.Sprint("customer-", id), "\n"); err != nil {
			t.Fatal(err)
		}
		if text := printed.Bytes(); len(text) > 0 && text[len(text)-1] != '\n' {
			t.Fatalf("output ends with %q, want a trailing newline", text[len(text)-30:])
		}
	}
}

func TestSegmentWarnsOfJSONName(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	in := clitest.WriteFile(t, "ids.txt", "user-7\n")

	for name, want := range map[string]bool{
		"a.jsonl": true, "a.NDJSON": true, "a.json": true, "a.txt": false, "a.json.csv": false,
	} {
		got := clitest.Ask(t, addr, "segment", "newsletter/email", "--in", in, "--only", "allow",
			"--out", filepath.Join(t.TempDir(), name))
		if got.Code != cli.ExitDone || strings.Contains(got.Stderr, "not JSON") != want {
			t.Errorf("segment --out %s: has warning = %t, want %t and exit code 0: %+v",
				name, strings.Contains(got.Stderr, "not JSON"), want, got)
		}
	}
}
