package listcmd

import (
	"cmp"
	"encoding/csv"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/cmd/internal/backoffice/consenttable"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/lists"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// tableFlags are the flags of import that have the same meaning in import-table.
var tableFlags = []string{
	"timezone", "at", "method", "source", "proof", "notice-version", "confirmed", "dry-run",
}

// commandLine is an import command as the user typed it.
type commandLine struct {
	paths  []string
	flags  []string // all flags with their values
	shared []string // flags that import-table also accepts
}

// newCommandLine reparses the arguments, because parsed flags don't retain their original text.
func newCommandLine(cmd *cobra.Command, args, paths []string) (commandLine, error) {
	var line commandLine
	for _, path := range paths {
		if path != "-" && strings.HasPrefix(path, "-") {
			path = "./" + path
		}
		line.paths = append(line.paths, path)
	}

	err := cmd.Flags().ParseAll(args, func(flag *pflag.Flag, value string) error {
		words := []string{"--" + flag.Name, value}
		if flag.NoOptDefVal != "" {
			words = []string{strings.TrimSuffix(words[0]+"="+value, "="+flag.NoOptDefVal)}
		}

		line.flags = append(line.flags, words...)
		if slices.Contains(tableFlags, flag.Name) || cmd.InheritedFlags().Lookup(flag.Name) != nil {
			line.shared = append(line.shared, words...)
		}
		return nil
	})
	return line, err
}

// hasPlainFiles reports whether each path is standard input, or a file that isn't an archive.
func (l *commandLine) hasPlainFiles() bool {
	return !slices.ContainsFunc(l.paths, func(path string) bool {
		info, err := os.Stat(path)
		return (err == nil && info.IsDir()) || strings.EqualFold(filepath.Ext(path), ".zip")
	})
}

// explicitCommand builds a suggested command that imports an ambiguous table without guessing.
type explicitCommand struct {
	table   *lists.UnclearTableError
	options *lists.Options
	typed   commandLine

	repeatsIDs bool // an id has several rows

	words       []string
	read        []string // the columns that the command reads
	permissions []string // the permissions that the command imports
	notes       []string // the command's omissions, and the flags that the user has to add
}

// unclearTableError returns the error for an ambiguous table. The message includes a command that
// imports the table explicitly.
//
// Users will paste the suggested command without reading the notes. Wherever a guess could lose an
// opt-out or invent a consent, it therefore contains a placeholder that fails until replaced.
func unclearTableError(table *lists.UnclearTableError, list *lists.Reader, f *importFlags) error {
	repeatsIDs, err := hasRepeatedIDs(list)
	if err != nil {
		return err
	}

	described := *table
	c := &explicitCommand{
		table:      &described,
		options:    &f.options,
		typed:      f.typed,
		repeatsIDs: repeatsIDs,
	}
	c.suspectPurposes()
	hasPurposes := table.MixesPurposes || described.Purpose != table.Purpose
	if hasPurposes || c.fitsImportTable() || !c.declareColumns() {
		c.importTable()
	}

	if slices.Contains(f.typed.paths, "-") {
		c.notef("Pipe the table into the command again.")
	}
	if hasPurposes {
		c.notef("If %q doesn't hold purposes, remove --purpose, --map and --skip, and add "+
			"--permission %s.", described.Purpose, wording.ShellQuote(f.options.Permission))
	} else {
		if table.Purpose == "" && len(table.OtherPermissions) == 0 {
			c.notef("Every row must be about %s. If a column holds purposes, name it with "+
				"import-table --purpose COLUMN instead of --permission.", f.options.Permission)
		}
		c.notef("Alternatively, repeat your command with --column-means COLUMN=consent, "+
			"COLUMN=denial or COLUMN=nothing for each unrecognized column, or fill in %s.",
			f.answers)
	}

	for i, word := range c.words {
		c.words[i] = wording.ShellQuote(word)
	}
	return fmt.Errorf("%w. Nothing was recorded. To import the table, run:\n\n  %s\n\n%s", table,
		strings.Join(c.words, " "), strings.Join(c.notes, "\n"))
}

// hasRepeatedIDs reports whether an id occurs more than once in the first rows.
func hasRepeatedIDs(list *lists.Reader) (found bool, err error) {
	seen := map[string]bool{}
	_, err = preview(list, maxPreviewRows, func(row lists.Row) bool {
		found = row.Subject != "" && seen[row.Subject]
		seen[row.Subject] = true
		return !found
	})
	return found, err
}

// openColumns returns the unrecognized non-consent columns that have one of the given hints.
func (c *explicitCommand) openColumns(hints ...lists.ColumnHint) (columns []string) {
	t := c.table
	for _, cell := range t.Open {
		isAnswer := slices.ContainsFunc(t.Answers,
			func(answer lists.AnswerColumn) bool { return answer.Column == cell.Column })
		if !isAnswer && cell.Column != t.Purpose && slices.Contains(hints, t.Hints[cell.Column]) {
			columns = append(columns, cell.Column)
		}
	}
	return columns
}

// suspectPurposes selects an unrecognized column as the purpose column if it may contain purposes
// that the policy doesn't define. No --map or --skip flags are generated, so the user must handle
// each value explicitly.
func (c *explicitCommand) suspectPurposes() {
	suspects := c.openColumns(lists.HintScopes)
	if c.repeatsIDs {
		suspects = append(suspects, c.openColumns(lists.HintCategories)...)
	}
	if c.table.Purpose != "" || len(suspects) == 0 {
		return
	}

	c.table.Purpose = suspects[0]
	c.notef("%q may hold purposes. If it does, add --map VALUE=PERMISSION or --skip VALUE for each "+
		"of its values.", suspects[0])
}

// ignoredRestrictions returns the parts of the table that may restrict its consents, and that
// import-table doesn't read.
func (c *explicitCommand) ignoredRestrictions() (parts []string) {
	t := c.table
	for _, name := range t.Header {
		// If the table mixes purposes, its rows aren't parsed and t.Open is empty, so treat every
		// column as unresolved.
		isOpen := t.MixesPurposes || slices.ContainsFunc(t.Open,
			func(cell lists.UnclearCell) bool { return cell.Column == name })
		isRead := slices.Contains([]string{t.Purpose, t.GrantedAt, t.RevokedAt}, name) ||
			slices.ContainsFunc(t.Answers,
				func(a lists.AnswerColumn) bool { return a.Column == name })

		hint := t.Hints[name]
		mayRestrict := hint != lists.HintNone && hint != lists.HintCategories
		restricts := hint == lists.HintLimit || (mayRestrict && isOpen)
		if restricts && !isRead {
			parts = append(parts, "the column "+strconv.Quote(name))
		}
	}

	isTitle := func(cell lists.UnclearCell) bool { return !slices.Contains(t.Header, cell.Column) }
	if slices.ContainsFunc(t.Open, isTitle) {
		parts = append(parts, "the file's name or title")
	}
	return parts
}

func (c *explicitCommand) add(words ...string) { c.words = append(c.words, words...) }

func (c *explicitCommand) notef(format string, args ...any) {
	c.notes = append(c.notes, fmt.Sprintf(format, args...))
}

// addColumn adds a flag whose value is a column.
func (c *explicitCommand) addColumn(flag, column string) {
	c.add(flag, column)
	c.read = append(c.read, column)
}

// isPortable reports whether import-table can read the files as they are.
func (c *explicitCommand) isPortable() bool {
	o := c.options
	needsListFlags := o.NewConsents || o.NewOptOuts || o.IsBought()
	return c.table.IsPortable && c.typed.hasPlainFiles() && !needsListFlags
}

// hasTimestamps reports whether the table records consents and withdrawals as timestamps. A
// last-modified column doesn't count, because it is set in every row.
func (c *explicitCommand) hasTimestamps() bool {
	t := c.table
	if len(t.Answers) > 0 {
		return false
	}
	if t.GrantedAt != "" {
		return t.GrantedAt != t.UpdatedAt
	}
	return t.RevokedAt != ""
}

// hasOneAnswer reports whether a single column holds all consents and opt-outs for the permission.
func (c *explicitCommand) hasOneAnswer() bool {
	t := c.table
	if len(t.Answers) != 1 || t.RevokedAt != "" {
		return false
	}
	return t.GrantedAt == "" || hasMeaning(t.Answers[0], lists.CellYes)
}

func hasMeaning(answer lists.AnswerColumn, meaning lists.CellMeaning) bool {
	return slices.Contains(slices.Collect(maps.Values(answer.Values)), meaning)
}

// fitsImportTable reports whether import-table can read all answers in the table.
func (c *explicitCommand) fitsImportTable() bool {
	hasAnswers := c.hasOneAnswer() || c.hasTimestamps()
	losesNothing := len(c.ignoredRestrictions()) == 0 && c.earlyTime() == ""
	return c.isPortable() && hasAnswers && losesNothing
}

// earlyTime returns the timestamp column that the command would use, if it may predate an opt-out.
// Otherwise it returns "".
func (c *explicitCommand) earlyTime() string {
	switch t := c.table; {
	case c.hasTimestamps(), t.ChosenAt != "":
		return ""
	case t.IsCreationTime:
		return t.UpdatedAt
	case t.UpdatedAt == "":
		return t.GrantedAt
	}
	return ""
}

// declareColumns builds the user's command with a --column-means for each unrecognized column. It
// returns false if that command wouldn't import the table either.
func (c *explicitCommand) declareColumns() bool {
	t, o := c.table, c.options
	hasAnswers := len(t.Answers) > 0 || c.hasTimestamps() || o.AllRows != 0
	if t.MixesPurposes || !hasAnswers {
		return false
	}

	var flags, ignored, undecided []string
	for _, open := range t.Open {
		_, isDeclared := o.ColumnMeanings[open.Column]
		at := slices.IndexFunc(t.Answers,
			func(answer lists.AnswerColumn) bool { return answer.Column == open.Column })

		switch {
		case isDeclared, !slices.Contains(t.Header, open.Column),
			t.Hints[open.Column] == lists.HintLimit:
			return false
		case at < 0 && t.Hints[open.Column] == lists.HintOwnOptOut:
			flags = append(flags, "--column-means", open.Column+"=denial")
		case at < 0 && t.Hints[open.Column] == lists.HintPossibleOptOut:
			flags = append(flags, "--column-means", open.Column+"=MEANING")
			undecided = append(undecided, open.Column)
		case at < 0:
			flags = append(flags, "--column-means", open.Column+"=nothing")
			ignored = append(ignored, open.Column)
		case hasMeaning(t.Answers[at], lists.CellUnknown):
			return false
		default:
			// The column is named after the permission.
			flags = append(flags, "--column-means", open.Column+"=consent")
		}
	}

	c.add(slices.Concat([]string{"consentd", "import"}, c.typed.paths, c.typed.flags, flags)...)
	if len(undecided) > 0 {
		c.notef("Replace MEANING for %s: with denial if it is an opt-out from %s, and otherwise "+
			"with nothing.", quoteAll(undecided), o.Permission)
	}
	c.noteIgnored(ignored)
	return true
}

// importTable builds an import-table command.
func (c *explicitCommand) importTable() {
	t := c.table
	c.add("consentd", "import-table")
	switch unreadable := c.ignoredRestrictions(); {
	case len(unreadable) > 0:
		c.add("FILE")
		c.notef("import-table would ignore %s, which may restrict the consents. Replace FILE with "+
			"an export whose answers take that into account.", strings.Join(unreadable, " and "))
	case !c.isPortable():
		c.add("FILE")
		c.notef("First export the table as UTF-8 CSV files with a header and ISO 8601 times, and " +
			"replace FILE with their names.")
	default:
		c.add(c.typed.paths...)
	}
	c.addColumn("--id", t.ID)

	if t.Purpose != "" {
		c.addPurposes()
	} else {
		c.permissions = []string{c.options.Permission}
	}
	c.addAnswers()
	c.add(c.typed.shared...)

	c.noteMissingFlags()
	if len(c.permissions) > 0 && !slices.Equal(c.permissions, []string{c.options.Permission}) {
		c.notef("The command imports these permissions: %s.", strings.Join(c.permissions, ", "))
	}
	c.noteIgnored(slices.DeleteFunc(slices.Clone(t.Header),
		func(name string) bool { return slices.Contains(c.read, name) }))
}

// addPurposes adds the purpose column, and skips the values that match no permission.
func (c *explicitCommand) addPurposes() {
	t := c.table
	c.addColumn("--purpose", t.Purpose)

	var skipped []string
	for _, value := range slices.Sorted(maps.Keys(t.Purposes)) {
		permission := t.Purposes[value]
		if permission == "" {
			c.add("--skip", value)
			skipped = append(skipped, value)
			continue
		}

		if permission != value {
			c.add("--map", value+"="+permission)
		}
		if !slices.Contains(c.permissions, permission) {
			c.permissions = append(c.permissions, permission)
		}
	}

	if len(skipped) > 0 {
		c.notef("The command skips the consents and opt-outs for %s. To import one of these "+
			"purposes, replace its --skip with --map VALUE=PERMISSION.", quoteAll(skipped))
	}
}

// addAnswers adds the flags for the answer and timestamp columns.
func (c *explicitCommand) addAnswers() {
	t := c.table
	if t.Purpose == "" && (c.hasTimestamps() || !c.hasOtherPermissions()) {
		c.add("--permission", c.options.Permission)
	}

	switch {
	case c.hasTimestamps():
		c.addColumn("--granted-at", t.GrantedAt)
		c.addColumn("--revoked-at", t.RevokedAt)
		if t.GrantedAt == "" {
			c.notef("The command imports only opt-outs. If a column has the time of each consent, " +
				"name it in --granted-at.")
		}
		return
	case c.hasOtherPermissions():
		c.addWideAnswers()
	case c.hasOneAnswer():
		c.add("--answer", csvField(t.Answers[0].Column))
		c.read = append(c.read, t.Answers[0].Column)
		c.addValues(t.Answers[0].Values)
	case len(t.Answers) > 0:
		c.add("--answer", "COLUMN")
		c.notef("Several columns hold consents or opt-outs. Combine them in one column, and " +
			"replace COLUMN with its name.")
	default:
		c.add("--answer", "COLUMN")
		c.notef("Replace COLUMN with the column of the answers. If true is an opt-out there, add " +
			"--value true=no --value false=none.")
	}

	switch {
	case t.ChosenAt != "" || (t.UpdatedAt == "" && t.GrantedAt != ""):
		c.addColumn("--chosen-at", cmp.Or(t.ChosenAt, t.GrantedAt))
	case t.UpdatedAt != "":
		c.addColumn("--updated-at", t.UpdatedAt)
		c.notef("If %q is the time of the choice, as in a log, replace --updated-at with "+
			"--chosen-at.", t.UpdatedAt)
	}
	if column := c.earlyTime(); column != "" {
		c.notef("The command dates each opt-out by %q. If an answer can change after that time, "+
			"export the time of the change instead, or a consent in between stays valid.", column)
	}
}

// hasOtherPermissions reports whether the table can be imported with one column per permission.
// That requires a consent column that import-table understands without --value, because that flag
// would affect the other columns too.
func (c *explicitCommand) hasOtherPermissions() bool {
	t := c.table
	isWide := t.Purpose == "" && len(t.OtherPermissions) > 0
	return isWide && c.hasOneAnswer() && areBuiltIn(t.Answers[0].Values)
}

// addWideAnswers adds a column for each permission.
func (c *explicitCommand) addWideAnswers() {
	c.permissions = nil
	for _, answer := range slices.Concat(c.table.Answers, c.table.OtherPermissions) {
		if areBuiltIn(answer.Values) && !slices.Contains(c.permissions, answer.Permission) {
			c.add("--answer", csvField(answer.Column+"="+answer.Permission))
			c.read = append(c.read, answer.Column)
			c.permissions = append(c.permissions, answer.Permission)
		}
	}
}

// areBuiltIn reports whether import-table recognizes all the values without --value.
func areBuiltIn(values map[string]lists.CellMeaning) bool {
	meanings := map[consenttable.Answer]lists.CellMeaning{
		consenttable.Yes: lists.CellYes,
		consenttable.No:  lists.CellNo,
	}
	for value, meaning := range values {
		if answer, _ := consenttable.BooleanOf(strings.ToLower(value)); meanings[answer] != meaning {
			return false
		}
	}
	return true
}

// addValues adds --value flags for the answer column, unless all its values are built in.
func (c *explicitCommand) addValues(values map[string]lists.CellMeaning) {
	if areBuiltIn(values) {
		return
	}

	var unknown []string
	for _, value := range slices.Sorted(maps.Keys(values)) {
		meaning := values[value]
		if meaning == lists.CellUnknown {
			meaning = "MEANING"
			unknown = append(unknown, value)
		}
		c.add("--value", value+"="+string(meaning))
	}

	if len(unknown) > 0 {
		c.notef("Replace MEANING for %s with yes, no or none.", quoteAll(unknown))
	}
}

// noteMissingFlags adds a note for each flag whose value the user must supply.
func (c *explicitCommand) noteMissingFlags() {
	t, o := c.table, c.options
	if t.LacksZone && o.Zone == nil {
		c.notef("Add --timezone ZONE, such as UTC, because the timestamps have no time zone.")
	}
	if t.LacksTime && o.At.IsZero() && !c.hasTimestamps() {
		c.notef("Add --at TIME, such as the day of the export, for rows without a timestamp. In " +
			"a log, export their times instead, or an old no cancels a later yes.")
	}

	needsProof := slices.ContainsFunc(c.permissions, func(name string) bool {
		p := o.Policy.Permission(name)
		return p == nil || p.ProofRequired
	})
	if needsProof && (o.Method == 0 || o.Source == "" || o.Proof == "") {
		c.notef("Add the proof of the consents with --method METHOD --source SOURCE " +
			"--proof REFERENCE.")
	}
}

func (c *explicitCommand) noteIgnored(columns []string) {
	if len(columns) > 0 {
		c.notef("The command ignores these columns, including any opt-outs in them: %s.",
			quoteAll(columns))
	}
}

func quoteAll(names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = strconv.Quote(name)
	}
	return strings.Join(quoted, ", ")
}

// csvField quotes the value of a flag that takes a comma-separated list.
func csvField(text string) string {
	var field strings.Builder
	_ = csv.NewWriter(&field).WriteAll([][]string{{text}}) // a Builder never fails
	return strings.TrimSuffix(field.String(), "\n")
}
