package check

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
		t.Errorf("%+v", table)
	}

	list.Args = append(list.Args, "-o", "json")
	out := clitest.Decode[segmentOutput](t, list.Run(t).Stdout)
	if out.Revision == "" || out.PolicyVersion != 1 {
		t.Errorf("%+v", out)
	}
	out.Revision = ""
	want := segmentOutput{
		Permission: "newsletter/post", Subjects: 5, Allowed: 2, Denied: 1, Unusable: 2,
		PolicyVersion: 1, ByReason: map[string]int{"LEGITIMATE_INTEREST": 2, "NO_RELATIONSHIP": 1},
	}
	if diff := cmp.Diff(want, out); diff != "" {
		t.Error(diff)
	}

	users := clitest.WriteFile(t, "users.csv", "Name;Id\nA;anna\nB;berta\n")
	decided := filepath.Join(t.TempDir(), "decided.csv")
	clitest.Must(t, addr, "segment", "newsletter/post", "--in", users, "--column", "Id", "--out",
		decided)
	text, err := os.ReadFile(decided)
	const wantText = "subject,decision,reason\n" +
		"anna,DENY,NO_RELATIONSHIP\nberta,ALLOW,LEGITIMATE_INTEREST\n"
	if err != nil || string(text) != wantText {
		t.Errorf("%v:\n%s", err, text)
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
			t.Errorf("%s: %+v", name, got)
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
		Args: []string{
			"segment", "newsletter/email", "--in", "-", "-o", "json", "--timeout", "1m",
		}, Stdin: ids.String(), Env: clitest.SettingsFor(t, addr),
	}.Run(t)
	if got.Code != cli.ExitDone {
		t.Fatalf("exit code %d:\n%s", got.Code, got.Stderr)
	}
	out := clitest.Decode[segmentOutput](t, got.Stdout)
	if out.Subjects != subjects || out.Denied != subjects ||
		out.ByReason["NO_CONSENT"] != subjects {
		t.Errorf("%+v\n%s", out, got.Stderr)
	}
}

// TestSegmentNamesUnusedIDs checks that a list's other ids are named, with the flags that use them.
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
			t.Errorf("%s: %+v", tt.flags, got)
		}
	}
}

// fakeBatches denies people with an objection under any id, and allows everybody else.
type fakeBatches struct {
	consentv1.UnimplementedPermissionServiceServer
	objected     []string
	firstRelease bool // it ignores further ids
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
		if !f.firstRelease && len(question.GetAlsoKnownAs()) > 0 {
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

// TestSegmentWithFurtherIDs decides customers. One has an objection under the
// address, and one under the phone number.
func TestSegmentWithFurtherIDs(t *testing.T) {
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
		t.Errorf("%+v", got)
	}
	for _, want := range []string{
		"7 ids: 2 allowed, 2 denied, 3 unusable, at revision AQAAAAAAAAABAAAAAAAAAAE", "users.csv:5: ",
		"users.csv:6: ", "users.csv:8: ",
	} {
		if !strings.Contains(got.Stderr, want) {
			t.Errorf("%q isn't in:\n%s", want, got.Stderr)
		}
	}
	decided := filepath.Join(t.TempDir(), "decided.csv")
	got = clitest.Run(t, append(args, "-o", "json", "--out", decided)...)
	out := clitest.Decode[segmentOutput](t, got.Stdout)
	want := segmentOutput{
		Permission: "newsletter/email", Subjects: 7, Allowed: 2, Denied: 2, Unusable: 3,
		ByReason: map[string]int{"CONSENT": 2, "OBJECTED_MARKETING": 2}, PolicyVersion: 3,
		Revision: consent.Revision{Epoch: 1, Index: 1}.String(),
	}
	if diff := cmp.Diff(want, out); diff != "" {
		t.Error(diff)
	}
	text, err := os.ReadFile(decided)
	const wantText = "subject,decision,reason\n1001,ALLOW,CONSENT\n1002,DENY,OBJECTED_MARKETING\n" +
		"1003,DENY,OBJECTED_MARKETING\n,REJECTED,missing id\n" +
		"1005,REJECTED,id is too long: 300 bytes (limit 256)\n1006,ALLOW,CONSENT\n" +
		`null,REJECTED,"the id ""null"" is a marker for a missing value: fill in the person's id"` +
		"\n"
	if diff := cmp.Diff(wantText, string(text)); err != nil || diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}

	missing := clitest.Run(t, append(args, "--also-column", "mobile")...)
	const remedy = `column "mobile" not found (available: "Phone", "Customer", "E-Mail")`
	if missing.Code != cli.ExitFailed || !strings.Contains(missing.Stderr, remedy) {
		t.Errorf("%+v", missing)
	}
}

// TestSegmentByTwoIDs asks a real server for customers with an objection under one address.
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
		t.Errorf("by number: %q", got)
	}
	if got := clitest.Must(t, addr, append(args, "--also-column", "email")...); got != "1001\n" {
		t.Errorf("by number and address: %q", got)
	}
	args[1] = "newsletter/pigeon"
	got := clitest.Ask(t, addr, append(args, "--also-column", "email")...)
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr,
		`permission "newsletter/pigeon"`) {
		t.Errorf("%+v", got)
	}
}

// TestSegmentWithRowsOfOneSubject has several rows for a customer, each with another address. A
// "no" under one of them counts for all rows, and so does a cell that can't be read.
func TestSegmentWithRowsOfOneSubject(t *testing.T) {
	t.Parallel()
	addr := startFakeBatches(t, &fakeBatches{objected: []string{"berta@example.com"}})
	users := clitest.WriteFile(t, "users.csv", "customer,email\n"+
		"1001,anna@example.com\n1002,bert@example.com\n1003,carla@example.com\n"+
		"1002,berta@example.com\n1003,"+strings.Repeat("x", 300)+"\n")
	got := clitest.Run(t, "segment", "newsletter/email", "--in", users, "--column", "customer",
		"--also-column", "email", "--addr", addr)
	if got.Stdout != "1001\n" || !strings.Contains(got.Stderr, "1 allowed, 2 denied, 2 unusable") {
		t.Errorf("%+v", got)
	}
}

// TestSegmentOfAnOldServer asks a server that ignores further ids. It may answer for rows that have
// none.
func TestSegmentOfAnOldServer(t *testing.T) {
	t.Parallel()
	addr := startFakeBatches(t, &fakeBatches{firstRelease: true})
	for further, code := range map[string]int{"": cli.ExitDone,
		"anna@example.com": cli.ExitFailed} {
		users := clitest.WriteFile(t, "users.csv", "customer,email\n1001,\n1002,"+further+"\n")
		decided := filepath.Join(t.TempDir(), "decided.csv")
		got := clitest.Run(t, "segment", "newsletter/email", "--in", users, "--column", "customer",
			"--also-column", "email", "--addr", addr, "--out", decided)
		_, err := os.Stat(decided)
		if got.Code != code || (err == nil) != (code == cli.ExitDone) ||
			strings.Contains(got.Stderr, "upgrade the replicas") != (code == cli.ExitFailed) {
			t.Errorf("%q: %+v; the output: %v", further, got, err)
		}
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
				t.Fatalf("%q is written as %q, want %q", text, got, want.String())
			}
		}
	})
}

// TestUnfinishedSegmentPrintsWholeLines covers a run that fails or is interrupted. A part of an
// allowed id may be the id of somebody who has opted out.
func TestUnfinishedSegmentPrintsWholeLines(t *testing.T) {
	var printed bytes.Buffer
	s := segment{lines: bufio.NewWriterSize(&printed, outputBufferBytes)}
	for id := 1; printed.Len() < 3*outputBufferBytes; id++ {
		if err := s.writeLine(fmt.Sprint("customer-", id), "\n"); err != nil {
			t.Fatal(err)
		}
		if text := printed.Bytes(); len(text) > 0 && text[len(text)-1] != '\n' {
			t.Fatalf("the output ends with %q", text[len(text)-30:])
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
		got := clitest.Ask(t, addr, "segment", "newsletter/email", "--in", in,
			"--out", filepath.Join(t.TempDir(), name))
		if got.Code != cli.ExitDone || strings.Contains(got.Stderr, "not JSON") != want {
			t.Errorf("segment --out %s = %+v, want success with warning = %t", name, got, want)
		}
	}
}
