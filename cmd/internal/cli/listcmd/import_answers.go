package listcmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/timeflag"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// answersName is the default name of the answers file.
const answersName = "consentd-answers.yaml"

// loadAnswers reads the --answers file, which defaults to the first list's directory.
func (f *listFlags) loadAnswers(paths []string) (err error) {
	folder := paths[0]
	if info, err := os.Stat(folder); err != nil || !info.IsDir() {
		folder = filepath.Dir(folder) // "." for standard input
	}
	f.answers = cmp.Or(f.answers, filepath.Join(folder, answersName))
	f.options.Answers, err = lists.LoadAnswers(f.answers)
	return err
}

// withList opens a list and a server connection, and passes both to the callback.
//
// On a terminal, it prompts for missing answers and saves them. Otherwise it writes the unanswered
// prompts to the answers file, and skips the affected rows.
func withList(
	ctx context.Context, c *cli.Context, f *listFlags, paths []string,
	use func(server *client.Client, list *lists.Reader) error,
) error {
	if err := f.options.Validate(); err != nil {
		return cli.UsageErrorf("%w", err)
	}
	f.times.Report(c)
	if err := f.loadAnswers(paths); err != nil {
		return err
	}

	// Prompts open the list again, even if it was pasted into the terminal.
	if cli.IsTerminal(c.Stdin) {
		spool, err := f.spoolStdin(c, paths)
		if err != nil {
			return err
		}
		defer spool.Close() //nolint:errcheck // temporary data
	}

	server, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer server.Close()

	hasPolicy, err := f.loadPolicy(ctx, c)
	if err != nil {
		return err
	}

	list, err := f.openList(ctx, c, paths)
	if err != nil {
		return withMissingFlag(err)
	}
	defer list.Close() //nolint:errcheck // read-only

	if !hasPolicy {
		if err := requireOnlyBlockingEvents(list, c.Tenant()); err != nil {
			return err
		}
	}
	if len(list.Questions()) > 0 && !mixesPurposes(list) {
		saveAnswers(c, f, list)
	}
	warnIgnoredAllRows(c, list)
	reportTitles(c, list)

	err = use(server.Client, list)
	c.ReportHashes(list.HashedColumns())
	if !hasPolicy {
		return c.DescribePermissionError(ctx, err, f.options.Permission)
	}
	return err
}

// spoolStdin buffers standard input if paths contains "-", so that the list can be reread. The
// caller closes the result.
func (f *listFlags) spoolStdin(c *cli.Context, paths []string) (io.Closer, error) {
	spool := &textfile.Spool{}
	if !slices.Contains(paths, "-") {
		return spool, nil
	}

	if _, err := io.Copy(spool, c.Stdin); err != nil {
		return nil, errors.Join(fmt.Errorf("standard input: %w", err), spool.Close())
	}
	f.options.Stdin = spool.Reader()
	return spool, nil
}

// loadPolicy checks that the tenant's policy has or had the list's permission, and adds the policy
// to the options. It returns false only if the tenant is known to have no policy.
func (f *listFlags) loadPolicy(ctx context.Context, c *cli.Context) (hasPolicy bool, err error) {
	if f.options.Permission == "" {
		return true, nil
	}

	hasPolicy = true
	declaredErr := c.CheckDeclared(cli.ExtraCall(ctx), f.options.Permission)
	isUnknown := errors.Is(declaredErr, client.ErrUnknownPermission)
	switch {
	case isUnknown: // it may be retired
	case status.Code(declaredErr) == codes.NotFound:
		hasPolicy = false
	case declaredErr != nil && !cli.IsDenied(declaredErr):
		// Missing read access to the policy isn't fatal: the row results reveal a wrong permission.
		return false, declaredErr
	}

	// Without the policy, opt-outs from other channels use the default channel names.
	if policy, err := c.Policy(cli.ExtraCall(ctx), 0); err == nil {
		f.options.Policy, _ = rules.ParsePolicy([]byte(policy.GetDocument()))
	}
	if !isUnknown {
		return hasPolicy, nil
	}

	// The server decides about each row of a retired permission.
	if f.options.Policy == nil {
		return false, declaredErr
	}
	f.options.Policy = c.WithRetired(ctx, f.options.Policy)
	if f.options.Policy.Permission(f.options.Permission) == nil {
		return false, declaredErr
	}
	return true, nil
}

// mixesPurposes reports whether a list contains rows for purposes other than the one being
// imported. Interactive prompts can't resolve that.
func mixesPurposes(list *lists.Reader) bool {
	table := list.Unclear()
	return table != nil && table.MixesPurposes
}

// openList opens a list. On a terminal, it prompts for missing information instead of failing.
func (f *listFlags) openList(
	ctx context.Context, c *cli.Context, paths []string,
) (*lists.Reader, error) {
	reading := c.NewProgress()
	reading.Wait("reading the list")
	list, err := lists.Open(paths, f.options)
	reading.Clear()

	canPrompt := cli.IsTerminal(c.Stdin) && c.OnTerminal() && f.options.Format == lists.Auto
	if !canPrompt {
		return list, err
	}

	if err == nil {
		needed, err := needsPrompts(list)
		if err != nil {
			return nil, errors.Join(err, list.Close())
		}
		if !needed {
			return list, nil
		}
	}
	screens := &listPrompter{cli: c, in: bufio.NewReader(c.Stdin), flags: f, paths: paths}
	return screens.ask(ctx, list, err)
}

// needsPrompts reports whether the user must clarify values or supply a date. Prompts support only
// mailing lists, so it returns false for other ambiguous tables, which are rejected instead.
func needsPrompts(list *lists.Reader) (needed bool, err error) {
	if len(list.Questions()) > 0 || mixesPurposes(list) {
		return list.Unclear() == nil, nil
	}

	_, err = preview(list, maxPreviewRows, func(row lists.Row) bool {
		why, isRejected := errors.AsType[*lists.RowError](row.Err)
		needed = isRejected && why.Missing() == lists.OptionAt
		return !needed
	})
	return needed, err
}

// requireOnlyBlockingEvents returns an error unless the list contains blocking events and no
// others, as required for a tenant without a policy. A list that can't be rewound can't be
// verified, and is rejected.
func requireOnlyBlockingEvents(list *lists.Reader, tenant string) error {
	var hasEvents, mayAllow bool
	_, err := preview(list, math.MaxInt, func(row lists.Row) bool {
		for _, event := range row.Events {
			hasEvents = true
			mayAllow = mayAllow || !timeflag.IsDenial(event)
		}
		return !mayAllow
	})
	if err != nil {
		return err
	}

	if !hasEvents || mayAllow {
		return fmt.Errorf("%s. If you are about to restore a backup, restore it before you "+
			"import any consents", apierrors.NoPolicyText(tenant))
	}
	return nil
}

// warnIgnoredAllRows warns about the first few files for which --all-rows is ignored.
func warnIgnoredAllRows(c *cli.Context, list *lists.Reader) {
	files := slices.DeleteFunc(list.Schemas(), func(s lists.Schema) bool { return !s.IgnoresAllRows })
	for _, file := range files[:min(len(files), maxShownFiles)] {
		advice := ""
		if len(file.SilentStatuses) > 0 {
			word := file.SilentStatuses[0]
			advice = fmt.Sprintf(". If the status %q is a consent, add --status %q", word,
				word+"=subscribed")
		}
		c.Messagef("warning: --all-rows doesn't apply to %s, which has its own consent data%s",
			cli.OneLine(file.File), advice)
	}
}

// reportTitles reports the first few names that give every row of a file a meaning.
func reportTitles(c *cli.Context, list *lists.Reader) {
	files := slices.DeleteFunc(list.Schemas(), func(s lists.Schema) bool { return s.Title == "" })

	// The files of a directory share its name.
	files = slices.CompactFunc(files, func(a, b lists.Schema) bool { return a.Title == b.Title })
	for _, file := range files[:min(len(files), maxShownFiles)] {
		article := "an"
		if file.TitleMeaning == "bounce" {
			article = "a"
		}
		c.Messagef("note: %s: the name or title %q marks every row as %s %s. If that is wrong, "+
			"change the name, and undo any import of this list",
			cli.OneLine(file.File), file.Title, article, file.TitleMeaning)
	}
	if more := len(files) - maxShownFiles; more > 0 {
		c.Messagef("note: the rows of %s are also marked by a name",
			wording.CountOf(more, "more file"))
	}
}

// preview calls visit for the first rows of a list, up to the given limit or until visit returns
// false, and then resets the list. It reports whether it stopped for a reason other than the limit.
func preview(list *lists.Reader, most int, visit func(lists.Row) bool) (ended bool, err error) {
	if err := list.Reset(); err != nil {
		return false, err
	}
	for ; most > 0 && !ended; most-- {
		row, err := list.Next()
		if err != nil && !errors.Is(err, io.EOF) {
			return false, err
		}
		ended = err != nil || !visit(row)
	}
	return ended, list.Reset()
}

// saveAnswers writes the user's answers and the unanswered prompts to the answers file.
func saveAnswers(c *cli.Context, f *listFlags, list *lists.Reader) {
	if err := f.options.Answers.Save(f.answers, list); err != nil {
		c.Messagef("consentd: failed to save the answers: %v: set --answers to another file", err)
	}
}

// maxShownRows limits the rows printed per question. The summary shows the total.
const maxShownRows = 3

// Reasons for rejected rows.
const (
	unknownStatus = "UNKNOWN_STATUS"
	leftOut       = "LEFT_OUT"    // excluded by the user's answer
	lostDenial    = "LOST_DENIAL" // an opt-out with an invalid id
)

// questionOutput is an action that the user must take before some rows can be used.
type questionOutput struct {
	Message string `json:"message"` // what to do, such as the flag to add
	Rows    int    `json:"rows"`
	File    string `json:"file"` // location of the first affected row
	Line    int    `json:"line"`

	option lists.Option // the missing option, if any
}

// questions holds the issues in a list that the user must resolve, in order of appearance.
type questions []questionOutput

var missingFlags = map[lists.Option]string{
	lists.OptionAllRows: "--all-rows KIND if all rows have the same status: withdrawn, " +
		"objected, undeliverable, suppressed or granted",
	lists.OptionAt:      "--at DATE to set the latest possible date of undated consents",
	lists.OptionColumn:  "--column NAME to select the id column, by name or position",
	lists.OptionCountry: "--country DE, or the code of the phone numbers' country",
	lists.OptionDateOrder: "--date-order dmy if 05/06/2024 is 5 June, or --date-order mdy " +
		"if it is 6 May",
	lists.OptionPermission: "--permission NAME, such as newsletter/email. To import a database " +
		"table, use 'consentd import-table'",
}

// withMissingFlag extends an error with the flag that would fix it.
func withMissingFlag(err error) error {
	if why, is := errors.AsType[*lists.RowError](err); is && missingFlags[why.Missing()] != "" {
		return fmt.Errorf("%w: rerun with %s", err, missingFlags[why.Missing()])
	}
	return err
}

// add works out what the user must do to fix a rejected row, such as adding a flag. It returns how
// many rows need that fix so far, or 0 if no fix is known.
func (q *questions) add(row lists.Row, err error, answersPath string) int {
	var why *lists.RowError
	var message string
	switch {
	case !errors.As(err, &why):
		return 0
	case why.Reason() == lostDenial:
		message = "correct the row: it has an opt-out with an invalid id"
	case why.Missing() == lists.OptionAnswers:
		message = "fill in " + answersPath + " to define the unrecognized values"
	case why.Reason() == unknownStatus && why.Missing() == "":
		message = "correct the row: it contains text that may be an opt-out"
	case why.Missing() == "":
		return 0
	default:
		message = "add " + missingFlags[why.Missing()]
	}

	// Group rows by the missing flag, or by message if no flag is missing.
	for i := range *q {
		known := &(*q)[i]
		if known.option == why.Missing() && (known.option != "" || known.Message == message) {
			known.Rows++
			return known.Rows
		}
	}

	if _, err := os.Stat(answersPath); err != nil && why.Missing() == lists.OptionAnswers {
		message = "add --answers FILE with a writable path, and then define the unrecognized " +
			"values in that file"
	}
	if len(*q) < maxListed {
		*q = append(*q, questionOutput{
			Message: message,
			Rows:    1,
			File:    row.File,
			Line:    row.Line,
			option:  why.Missing(),
		})
	}
	return 1
}

// addNotes adds an item for each text in a skipped file that may be an opt-out. Such text has no
// id, so the user must record the opt-out manually.
func (q *questions) addNotes(list *lists.Reader, answersPath string) {
	for _, note := range list.Notes() {
		*q = append(*q, questionOutput{
			Rows: 1,
			File: note.Examples[0],
			Line: note.Line,
			Message: fmt.Sprintf("%q was skipped, but may be an opt-out: record it with 'consentd "+
				"record withdraw PERSON PERMISSION', and then set its answer to \"nothing\" in %s",
				note.Value, answersPath),
		})
	}
}

// err returns an error that tells the user how to fix the unusable rows, or nil if there are none.
func (q questions) err() error {
	if len(q) == 0 {
		return nil
	}
	rows, answers := 0, make([]string, len(q))
	for i, one := range q {
		rows += one.Rows
		where := fmt.Sprintf("line %d of %s", one.Line, one.File)
		if one.Rows > 1 {
			where = wording.CountOf(one.Rows, "row") + ", first at " + where
		}
		answers[i] = fmt.Sprintf("\n  %s (%s)", one.Message, where)
	}
	return fmt.Errorf("%s can't be used yet. Resolve the following, and run the command again:%s",
		wording.CountOf(rows, "row"), strings.Join(answers, ""))
}

// proofFlags are the flags that supply evidence for a whole list. Hints show placeholders rather
// than examples, because a copied example would be false evidence.
var proofFlags = []struct {
	usage string
	lacks func(*consentv1.Evidence) bool
}{
	{"--method METHOD", func(e *consentv1.Evidence) bool { return e.GetMethod() == 0 }},
	{"--source SOURCE", func(e *consentv1.Evidence) bool { return e.GetSource() == "" }},
	{"--proof REFERENCE", func(e *consentv1.Evidence) bool {
		return e.GetReference() == "" && len(e.GetNoticeHash()) == 0
	}},
}

// proofGaps counts the consents of a list with incomplete evidence.
type proofGaps struct {
	consents int
	missing  [3]int // indexed like proofFlags
	all      int    // all consents, complete or not
	// sample is an id with a consent, used to detect an earlier import. Ids in the middle of the
	// list are preferred, because new people are usually added at either end.
	sample string

	// unversioned counts the consents without a notice version, by permission. The version is
	// tracked separately, because only some policies require it.
	unversioned map[string]int
}

func (u *proofGaps) add(events []*consentv1.Event) {
	for _, event := range events {
		if event.GetKind() != consentv1.EventKind_EVENT_KIND_GRANTED {
			continue
		}
		if u.all++; u.all&(u.all-1) == 0 {
			u.sample = event.GetSubject()
		}
		complete := true
		for i, flag := range proofFlags {
			if flag.lacks(event.GetEvidence()) {
				u.missing[i]++
				complete = false
			}
		}
		if !complete {
			u.consents++
		}

		if event.GetEvidence().GetNoticeVersion() == 0 {
			u.addUnversioned(event.GetScope().GetPermissions())
		}
	}
}

func (u *proofGaps) addUnversioned(permissions []string) {
	if u.unversioned == nil {
		u.unversioned = map[string]int{}
	}
	for _, permission := range permissions {
		u.unversioned[permission]++
	}
}
