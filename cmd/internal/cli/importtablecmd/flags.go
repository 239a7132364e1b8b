package importtablecmd

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cmd/internal/backoffice/consenttable"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/tableflags"
	"github.com/consentd/consentd/cmd/internal/cli/timeflag"
	"github.com/consentd/consentd/internal/lib/dates"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/spf13/pflag"
)

type flags struct {
	layout   consenttable.Layout // populated by flags
	answers  []string
	at       string
	zone     timeflag.Timezone
	encoding string
	dryRun   bool
	compare  bool
	undo     string
}

func (f *flags) add(set *pflag.FlagSet) {
	l := &f.layout

	tableflags.AddEncoding(set, &f.encoding)
	singleVar(set, &l.ID, "id", "`COLUMN` with the person's id")
	set.BoolVar(&l.LiteralIDs, "literal-ids", false,
		"declare that ids that look damaged, such as 1.002, are spelled as in your application")
	set.StringSliceVar(&f.answers, "answer", nil,
		"`COLUMN` with yes or no, or COLUMN=PERMISSION if the names differ; comma-separated or "+
			"repeated")
	singleVar(set, &l.Purpose, "purpose", "`COLUMN` with the permission of each row")
	singleVar(set, &l.Permission, "permission", "`PERMISSION` of all rows, instead of --purpose")

	singleVar(set, &l.UpdatedAt, "updated-at", "`COLUMN` with the time of the row's last change")
	singleVar(set, &l.ChosenAt, "chosen-at", "`COLUMN` with the time of the person's answer")
	singleVar(set, &l.GrantedAt, "granted-at",
		"`COLUMN` with the time of the consent, instead of --answer")
	set.Func("revoked-at", "`COLUMN` with the time at which all of the row's permissions were "+
		"withdrawn, such as deleted_at; repeatable", f.addRevokedAt)
	singleVar(set, &l.ExpiresAt, "expires-at", "`COLUMN` with the time at which the consent ends")
	set.StringVar(&f.at, "at", "",
		"`TIME` of the export, as the last change of rows without a time")
	set.Func("timezone",
		"time `zone` of times that don't specify one, such as UTC or Europe/Berlin", f.zone.Set)

	set.Func("map", "map a value of the purpose column, as `VALUE=PERMISSION`; repeatable",
		f.setMap)
	set.Func("skip", "ignore the rows with this `VALUE` in the purpose column; repeatable",
		f.setSkip)
	set.Func("value",
		"define a value of the answer columns, as `VALUE=yes`, =no or =none; an empty VALUE is "+
			"the empty cell; repeatable (default: booleans)", f.setValue)

	set.Func("method", "`method` by which the consents were collected, such as web_form, app or "+
		"banner", f.setMethod)
	set.StringVar(&l.Evidence.Source, "source", "", "source of the consents, such as settings")
	set.StringVar(&l.Evidence.Proof, "proof", "",
		"`REFERENCE` to the proof of all consents, such as the place where you archive the export")
	singleVar(set, &l.ProofColumn, "proof-column",
		"`COLUMN` with the proof reference of each row (default: --proof)")
	set.Uint32Var(&l.Evidence.NoticeVersion, "notice-version", 0,
		"version of the notice that the people saw")
	set.BoolVar(&l.Confirmed, "confirmed", false,
		"treat every consent as confirmed by a double opt-in")

	set.BoolVar(&f.dryRun, "dry-run", false,
		"validate the table, and count its answers and the opt-outs that it would override, "+
			"without writing; with --undo, show which answers would change")
	set.BoolVar(&f.compare, "compare", false,
		"compare each person's latest answer with consentd's decision, without writing")
	set.StringVar(&f.undo, "undo", "",
		"undo the import with this `number`, keeping events that were also recorded elsewhere")
}

// singleVar adds a string flag that rejects a second value. Replacing the first value silently
// could drop a column or a permission, with all its opt-outs.
func singleVar(set *pflag.FlagSet, target *string, name, usage string) {
	set.Func(name, usage, func(value string) error {
		if set.Changed(name) && value != *target {
			return fmt.Errorf("conflicting values %q and %q: remove one, or run the command once "+
				"for each", *target, value)
		}
		*target = value
		return nil
	})
}

func (f *flags) addRevokedAt(column string) error {
	if column != "" && !slices.Contains(f.layout.RevokedAt, column) {
		f.layout.RevokedAt = append(f.layout.RevokedAt, column)
	}
	return nil
}

// cutPair splits KEY=VALUE at the last equals sign, because only the key can contain arbitrary
// text.
func cutPair(text string) (key, value string, found bool) {
	key, value, found = strings.CutLast(text, "=")
	return strings.TrimSpace(key), strings.TrimSpace(value), found
}

func (f *flags) setMap(text string) error {
	value, permission, _ := cutPair(text)
	if permission == "" {
		return fmt.Errorf("invalid value %q: expected VALUE=PERMISSION", text)
	}
	return f.addPurpose(value, permission)
}

func (f *flags) setSkip(value string) error { return f.addPurpose(strings.TrimSpace(value)) }

// addPurpose maps a value of the table's purpose column to permissions. If none are given, rows
// with that value are skipped.
func (f *flags) addPurpose(value string, permissions ...string) error {
	if f.layout.Purposes == nil {
		f.layout.Purposes = map[string][]string{}
	}

	before, isKnown := f.layout.Purposes[value]
	if isKnown && (len(before) == 0) != (len(permissions) == 0) {
		return fmt.Errorf("%q is both mapped and skipped: remove one of the two flags", value)
	}
	f.layout.Purposes[value] = append(before, permissions...)
	return nil
}

var answerNames = map[string]consenttable.Answer{
	"yes":  consenttable.Yes,
	"no":   consenttable.No,
	"none": consenttable.None,
}

func (f *flags) setValue(text string) error {
	value, name, _ := cutPair(strings.ToLower(text))
	answer, isKnown := answerNames[name]
	if !isKnown {
		return fmt.Errorf("invalid value %q: expected VALUE=yes, VALUE=no or VALUE=none", text)
	}
	if value == "" {
		return f.setEmpty(answer)
	}

	if f.layout.Values == nil {
		f.layout.Values = map[string]consenttable.Answer{}
	}
	if before, isDefined := f.layout.Values[value]; isDefined && before != answer {
		return fmt.Errorf("conflicting mappings for %q: remove one of the two flags", value)
	}
	f.layout.Values[value] = answer
	return nil
}

// setEmpty defines the empty cell. Unlike other values, it leaves the built-in booleans in effect.
func (f *flags) setEmpty(answer consenttable.Answer) error {
	switch before := f.layout.Empty; {
	case answer == consenttable.Yes:
		return errors.New("an empty cell can't be a consent: use =no or =none")
	case before != nil && *before != answer:
		return errors.New("conflicting mappings for the empty cell: remove one of the two flags")
	}
	f.layout.Empty = &answer
	return nil
}

// setMethod parses --method. It rejects methods that make a consent invalid, because each imported
// consent would then be a blocking event that cancels the person's valid consents.
func (f *flags) setMethod(name string) error {
	method, err := cli.ParseEnum[consentv1.Method](name)
	if err != nil {
		return err
	}

	ev := event.Event{Kind: event.Granted}
	ev.Evidence.Method = event.Method(method)
	if ev.IsDenial() {
		return fmt.Errorf("%s doesn't produce valid consents: to import only the opt-outs, use "+
			"--value true=none --value false=no, or your table's values if they aren't booleans",
			name)
	}
	f.layout.Evidence.Method = method
	return nil
}

// parseLayout returns the layout that the flags describe.
func (f *flags) parseLayout(set *pflag.FlagSet) (*consenttable.Layout, error) {
	l := f.layout
	l.Zone = f.zone.Location

	for _, text := range f.answers {
		name, permission, isMapped := cutPair(text)
		if name == "" || isMapped && permission == "" {
			return nil, fmt.Errorf("invalid --answer %q: expected COLUMN[=PERMISSION]", text)
		}
		l.Answers = append(l.Answers, consenttable.AnswerColumn{Name: name, Permission: permission})
	}

	if f.at != "" {
		at, err := dates.ParseRange(f.at, l.Zone)
		if err != nil {
			return nil, fmt.Errorf("invalid --at: %w", err)
		}
		if at.Earliest.After(time.Now()) {
			return nil, fmt.Errorf("--at %q is in the future: check --timezone", f.at)
		}
		l.At = consenttable.Interval{Earliest: at.Earliest, Latest: dates.OffMidnight(at.Latest)}
	}

	if err := l.Validate(); err != nil {
		return nil, err
	}

	// Require --revoked-at explicitly. If it were forgotten, withdrawn consents would be imported
	// as valid.
	if l.GrantedAt != "" && !set.Changed("revoked-at") {
		return nil, errors.New("missing --revoked-at: specify the withdrawal time column, or use " +
			"--revoked-at '' if the table has none")
	}
	return &l, nil
}
