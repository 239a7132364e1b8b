package recordcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
)

// TestListHistories lists more ids than one buffer holds, in an order of the user's choice.
func TestListHistories(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	ids := numberedIDs(bufferedHistories + 20)
	s.writeEach(ids, grantOf)
	s.writeEach(ids, withdrawalOf)
	slices.Reverse(ids)

	file := "name,customer\nx," + strings.Join(append(ids, ids[0], "nobody"), "\nx,") + "\n"
	got := clitest.Call{
		Args:  strings.Fields("subject history --ids - --column customer"),
		Stdin: file, Env: append(clitest.SettingsFor(t, s.addr), "CONSENTD_OUTPUT=yaml"),
	}.Run(t)
	wantResult(t, got, cli.ExitDone, fmt.Sprintf(
		"no events found for 1 of %d ids, such as standard input:%d.", len(ids)+1, len(ids)+3))

	var listed, want []string
	for line := range strings.Lines(got.Stdout) {
		event := clitest.Decode[listedEvent](t, line)
		listed = append(listed, event.Subject+" "+event.Event.Kind)
	}
	for _, id := range ids {
		want = append(want, id+" GRANTED", id+" WITHDRAWN")
	}
	if !slices.Equal(listed, want) {
		t.Errorf("subject history --ids = %q, want %q", listed, want)
	}
}

// subjectsOf returns the subject of each line of a listing.
func subjectsOf(t *testing.T, listing string) (subjects []string) {
	t.Helper()
	for line := range strings.Lines(listing) {
		subjects = append(subjects, clitest.Decode[listedEvent](t, line).Subject)
	}
	return subjects
}

func TestListColumns(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	s.writeEach([]string{"1001", "1002", "null", "a@example.com", "b@example.com"}, withdrawalOf)
	const both = "--column customer_id --column email"

	for _, tt := range []struct {
		name, flags, file, want string
		says                    string // without it, the command may report only the listed events
		code                    int
	}{
		{name: "header of the only column", file: "customer_id\n1001\n", want: "1001"},
		{
			name: "empty cells and a made-up id", flags: both,
			file: "customer_id,email\n1001,a@example.com\n1002,\n,b@example.com\n1001,null\n",
			want: "1001 1002 a@example.com b@example.com null",
		},
		{
			name: "a third id column", flags: both,
			file: "customer_id,email,cookie_id\n1001,a@example.com,c\n",
			want: "1001 a@example.com", says: `column "cookie_id" may contain more ids`,
		},
		{
			name: "a row without any id", flags: both,
			file: "customer_id,email,name\n1001,,Anna\n,,Ben\n", want: "1001",
			says: "the listing lacks 1 invalid row", code: cli.ExitFailed,
		},
		{
			name: "an invalid id in the last column", flags: "--column email --column customer_id",
			file: "customer_id,email\n1.23457E+15,a@example.com\n", want: "a@example.com",
			says: "the listing lacks 1 invalid row", code: cli.ExitFailed,
		},
		{
			name: "a missing column", flags: "--column phone --column email",
			file: "customer_id,email\n1001,a@example.com\n",
			says: `column "phone" not found`, code: cli.ExitFailed,
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for _, path := range []string{"-", clitest.WriteFile(t, "ids.csv", tt.file)} {
				got := clitest.Call{
					Args:  append(strings.Fields("subject history "+tt.flags), "--ids", path),
					Stdin: tt.file, Env: clitest.SettingsFor(t, s.addr),
				}.Run(t)

				wantResult(t, got, tt.code, tt.says)
				if listed := strings.Join(subjectsOf(t, got.Stdout), " "); listed != tt.want {
					t.Errorf("subject history --ids %s = %q, want %q", path, listed, tt.want)
				}
				if tt.says == "" && strings.Count(got.Stderr, "\n") != 1 {
					t.Errorf("stderr = %q, want only the counts", got.Stderr)
				}
			}
		})
	}
}

// TestListPaddedIDs lists ids as psql pads them. The application has recorded the events of 1001
// without padding, and those of 1002 with it, so that 1002 has a record under each spelling.
func TestListPaddedIDs(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	recorded := []string{"1001", "    1002"}
	s.writeEach(recorded, grantOf)
	s.writeEach(recorded, withdrawalOf)

	wrong := s.list("WITHDRAWN", "    1001", "    1002", "1002")
	got, want := subjectsOf(t, wrong), []string{"1001", "1002", "1002"}
	if !slices.Equal(got, want) {
		t.Errorf("subject history --ids = %q, want %q", got, want)
	}

	if summary := s.summary(wrong, "--yes"); summary.Events != 2 || summary.IDs != 2 {
		t.Errorf("record retract --events = %+v, want 2 events of 2 ids", summary)
	}
	for _, id := range []string{"1001", "1002", "    1002"} {
		s.wantAllowed(id, true)
	}
}

func TestListHistoriesWithInvalidRow(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	s.write(grantOf("anna"), grantOf("ben"))

	list := clitest.WriteFile(t, "ids.txt", "anna\n1.23457E+15\nben\n")
	got := clitest.Ask(t, s.addr, "subject", "history", "--ids", list)
	wantResult(t, got, cli.ExitFailed, "ids.txt:2: ", "the listing lacks 1 invalid row")
	if lines := strings.Count(got.Stdout, "\n"); lines != 2 {
		t.Errorf("subject history --ids printed %d lines, want 2", lines)
	}

	onlyHeader := clitest.WriteFile(t, "ids.csv", "name,email\n")
	got = clitest.Ask(t, s.addr, "subject", "history", "--ids", onlyHeader, "--column", "email")
	wantResult(t, got, cli.ExitFailed, "no ids found")

	titled := clitest.WriteFile(t, "ids.txt", "test user\nno user\nanna@example.com\n")
	got = clitest.Ask(t, s.addr, "subject", "history", "--ids", titled)
	wantResult(t, got, cli.ExitDone, "skipped the text above the header in line 2 of ids.txt")

	unknown := clitest.WriteFile(t, "ids.txt", "nobody\n")
	got = clitest.Ask(t, s.addr, "subject", "history", "--ids", unknown)
	wantResult(t, got, cli.ExitDone, "no events found: check --column and --tenant")
}

// TestListMadeUpIDs lists ids that look like missing values or headers, at each end of a list.
func TestListMadeUpIDs(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	madeUp := []string{
		"null", "undefined", "None", "0", "anonymous", "-", "N/A", "[object Object]", "user",
		"customer", "id", "email", "guest", "test user",
	}
	s.writeEach(append([]string{"1", "column 1"}, madeUp...), withdrawalOf)

	for _, other := range []string{"customer-1", "anna@example.com"} {
		s.write(withdrawalOf(other))
		for _, id := range madeUp {
			for _, ids := range [][]string{{id, other}, {other, id}, {"", id, other}, {id}} {
				list := clitest.WriteFile(t, "ids.txt", strings.Join(ids, "\n"))
				got := clitest.Ask(t, s.addr, "subject", "history", "--ids", list)

				listed := subjectsOf(t, got.Stdout)
				want := slices.DeleteFunc(ids, func(id string) bool { return id == "" })
				if got.Code != cli.ExitDone || !slices.Equal(listed, want) {
					t.Errorf("subject history --ids = %q, %q, want %q", listed, got.Stderr, want)
				}
			}
		}
	}
}

// TestPartialListingFails ends a listing at its last id, after its first lines were printed.
func TestPartialListingFails(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	ids := numberedIDs(bufferedHistories + 1)
	s.write(grantOf(ids[0]))
	list := clitest.WriteFile(t, "ids.txt", strings.Join(ids, "\n"))

	for _, tt := range []struct {
		name, says string
		fail       func(interrupt func()) error
	}{
		{"error", "consentd: denied", func(func()) error {
			return clitest.StatusError(t, codes.PermissionDenied, "PERMISSION_DENIED", "denied")
		}},
		{"Ctrl-C", "interrupted", func(interrupt func()) error { interrupt(); return nil }},
	} {
		ctx, interrupt := context.WithCancel(t.Context())
		var isStale atomic.Bool
		proxy := s.proxy(func(_ context.Context, request any) error {
			read := request.(*consentv1.ListEventsRequest)
			if !read.GetConsistency().GetFullyConsistent() {
				isStale.Store(true)
			}
			if read.GetSubject() == ids[len(ids)-1] {
				return tt.fail(interrupt)
			}
			return nil
		})

		var stdout, stderr strings.Builder
		code := clitest.RunCommand(ctx, []string{"subject", "history", "--ids", list}, nil,
			&stdout, &stderr, func() []string { return clitest.SettingsFor(t, proxy) })
		interrupt()

		got := clitest.Result{Code: code, Stdout: stdout.String(), Stderr: stderr.String()}
		wantResult(t, got, cli.ExitFailed, tt.says, "the listing is incomplete")
		if isStale.Load() {
			t.Errorf("%s: a read wasn't fully consistent", tt.name)
		}
	}
}

func TestListHistoriesUsage(t *testing.T) {
	for args, says := range map[string]string{
		"":                    "expected the person's id",
		"anna --column email": "--column requires --ids",
		"anna --ids f":        "--ids can't be combined with SUBJECT",
		"--ids f -o table":    "omit -o table",
		"--ids f -o yaml":     "omit -o yaml",
	} {
		got := clitest.Run(t, strings.Fields("subject history "+args)...)
		wantResult(t, got, cli.ExitUsage, says)
	}
}
