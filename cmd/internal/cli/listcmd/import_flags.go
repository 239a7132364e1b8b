package listcmd

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/consentd/consentd/cmd/internal/backoffice/listaudit"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/tableflags"
	"github.com/consentd/consentd/cmd/internal/cli/timeflag"
	"github.com/consentd/consentd/internal/table/idcell"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/spf13/pflag"
)

// listFlags are the flags that import and audit share. They supply information that a list lacks.
type listFlags struct {
	options       lists.Options // bound to the flags
	at            timeflag.Instant
	times         timeflag.TimeParser
	oldOptOuts    bool
	answers       string   // path of the answers file
	readsSeveral  bool     // the command supports one pass per id column
	otherContacts []string // id columns that remain to be imported
	proofAsked    bool     // the user was already prompted for the proof
}

func (f *listFlags) add(flags *pflag.FlagSet) {
	o := &f.options
	flags.StringVar(&o.Permission, "permission", "",
		"permission that the list applies to, such as newsletter/email")
	flags.StringVar(&o.Column, "column", "",
		"id `COLUMN`, by name or 1-based position (default: auto-detect)")
	tableflags.AddFormat(flags, &o.Separator, &o.NoHeader)
	tableflags.AddEncoding(flags, &o.Encoding)

	flags.Uint32Var(&o.NoticeVersion, "notice-version", 0,
		"notice version for rows that don't have one")
	flags.Func("at",
		"latest possible `time` of undated consents (default: the row's last change; the consent "+
			"is skipped if there is none), and of opt-outs with --new-opt-outs", f.at.Set)
	f.times.AddFlag(flags, "UTC for flags, unknown for lists")
	flags.Func("all-rows",
		"`kind` of event for every row of a list that has only "+
			"addresses: "+allRowsNames+"; use NAME=kind for a single file or sheet; repeatable",
		func(text string) error { return setAllRows(o, text) })

	flags.BoolVar(&o.NewConsents, "new-consents", false,
		"treat undated consents as given at --at, so that they override earlier opt-outs")
	flags.BoolVar(&o.NewOptOuts, "new-opt-outs", false,
		"treat undated opt-outs as made at --at, so that they override earlier consents; only for "+
			"a list of those who opted out since the last import, never for a full export")
	flags.BoolVar(&f.oldOptOuts, "old-opt-outs", false,
		"declare that the list is a full export, so that an undated opt-out which was imported "+
			"before without a date isn't taken for a new one")
	flags.Func("method", "consent collection `method` for rows that don't have one: "+
		strings.Join(cli.EnumNames(consentv1.Method(0).Descriptor()), ", ")+
		"; with bought_list, only the list's opt-outs apply, including to your own subscribers",
		(*cli.Method)(&o.Method).Set)
	flags.StringVar(&o.Source, "source", "",
		"consent source for rows that don't have one, such as checkout")
	flags.StringVar(&o.Proof, "proof", "",
		"proof reference for rows that don't have one, such as forms/2024")

	flags.Func("date-order",
		"`order` of day and month in dates such as 05/06/2024: dmy (June 5) or mdy (May 6) "+
			"(default: auto-detect if unambiguous)", func(name string) (err error) {
			o.DateOrder, err = lists.ParseDateOrder(strings.TrimSpace(name))
			return err
		})
	flags.Func("country", "default country `code` for phone numbers, such as DE",
		func(code string) error {
			o.Country = strings.ToUpper(strings.TrimSpace(code))
			if idcell.CallingCode(o.Country) == "" {
				return fmt.Errorf("invalid country code %q: use two letters, such as DE",
					o.Country)
			}
			return nil
		})
	flags.BoolVar(&o.Confirmed, "confirmed", false,
		"treat every consent as confirmed, because the mailing tool enforces double opt-in")

	flags.StringVar(&f.answers, "answers", "",
		"`FILE` that stores your answers about unrecognized values "+
			"(default: "+answersName+" in the list's directory)")
	flags.Func("status",
		"define a status value, as `word=meaning`, where meaning is subscribed, pending, "+
			"unsubscribed, bounced, complained or none; repeatable",
		func(text string) error {
			return setMeaning(&o.Statuses, text, "Archived=unsubscribed",
				"subscribed", "pending", "unsubscribed", "bounced", "complained", "none")
		})
	flags.Func("column-means",
		"define an unrecognized column, as `column=meaning`, where meaning is consent, denial or "+
			"nothing; repeatable",
		func(text string) error {
			return setMeaning(&o.ColumnMeanings, text, "Aktiv=consent",
				"consent", "denial", "nothing")
		})
}

// confirmColumn returns an error if the id column was guessed, and the guess is doubtful.
func (f *listFlags) confirmColumn(
	ctx context.Context, c *cli.Context, list *lists.Reader, use listaudit.ColumnUse,
) error {
	use.Tenant = c.NamedTenant()
	use.Question.Permission = f.options.Permission
	use.Warner = guessWarner{c}
	return tableflags.Advise(listaudit.ConfirmColumn(ctx, list, use))
}

type guessWarner struct{ cli *cli.Context }

// WarnGuess implements lists.GuessWarner.
func (w guessWarner) WarnGuess(file, column string, others []string) {
	quoted := make([]string, len(others))
	for i, name := range others {
		quoted[i] = strconv.Quote(name)
	}
	w.cli.Messagef("consentd: warning: %s: assuming the ids are in column %q, but %s may "+
		"also contain ids. Set --column to the id column that your application checks",
		cli.OneLine(file), column, strings.Join(quoted, " or "))
}

// resolve completes the options once all flags are known.
func (f *listFlags) resolve() error {
	f.options.Permission = strings.ToLower(f.options.Permission)

	if f.options.NewConsents && f.at.IsZero() {
		return cli.UsageErrorf("--new-consents requires --at with the day on which the consents " +
			"were given")
	}
	if f.oldOptOuts && f.options.NewOptOuts {
		return cli.UsageErrorf("--old-opt-outs can't be combined with --new-opt-outs: choose the " +
			"first for a full export, and the second for only the latest opt-outs")
	}
	at, zone := f.times.RowTimes(f.at)
	f.options.At, f.options.AtLatest, f.options.Zone = at.Earliest, at.Latest, zone

	// The server replaces a future time, such as the end of today, with the time of each import. A
	// rerun would then cancel the consents in between.
	now := time.Now()
	if f.options.NewOptOuts && (f.at.IsZero() || f.options.AtLatest.After(now)) {
		return cli.UsageErrorf("--new-opt-outs requires --at with the time of the export, which "+
			"must be in the past%s. A date means the end of that day, so add the time to today's "+
			"date, as in --at %s", f.times.ZoneHint(), now.UTC().Format(time.RFC3339))
	}
	return nil
}

const allRowsNames = "withdrawn, objected, undeliverable, suppressed or granted"

// setAllRows parses an --all-rows value: KIND, or NAME=KIND for one file or sheet.
func setAllRows(o *lists.Options, text string) error {
	list, name := "", text
	if before, after, found := strings.CutLast(text, "="); found {
		list, name = strings.TrimSpace(before), after
	}
	kind, _ := cli.ParseEnum[consentv1.EventKind](strings.TrimSpace(name)) // 0 for an unknown name
	if kind == 0 || (lists.Options{Format: lists.Auto, AllRows: kind}).Validate() != nil {
		return fmt.Errorf("unsupported kind %q: choose %s", name, allRowsNames)
	}
	if list == "" {
		o.AllRows = kind
		return nil
	}
	if o.ListRows == nil {
		o.ListRows = map[string]consentv1.EventKind{}
	}
	o.ListRows[list] = kind
	return nil
}

// setMeaning parses a word=meaning flag value into a map. example is shown in errors.
func setMeaning(to *map[string]string, text, example string, possible ...string) error {
	word, meaning, found := strings.CutLast(text, "=")
	if !found {
		return fmt.Errorf("invalid value %q: expected word=meaning, such as %s", text, example)
	}
	word, meaning = strings.TrimSpace(word), strings.ToLower(strings.TrimSpace(meaning))
	if !slices.Contains(possible, meaning) {
		last := len(possible) - 1
		return fmt.Errorf("unknown meaning %q: choose %s or %s", meaning,
			strings.Join(possible[:last], ", "), possible[last])
	}
	if word == "" {
		return fmt.Errorf("missing word in %q: expected word=meaning, such as %s", text, example)
	}
	if before, twice := (*to)[word]; twice && before != meaning {
		return fmt.Errorf("%q is already defined as %s", word, before)
	}
	if *to == nil {
		*to = map[string]string{}
	}
	(*to)[word] = meaning
	return nil
}
