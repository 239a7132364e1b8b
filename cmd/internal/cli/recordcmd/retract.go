package recordcmd

import (
	"context"
	"fmt"
	"os/user"
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/timeflag"
	"github.com/consentd/consentd/internal/lib/wording"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// retractFlags are the flags of record retract and record unlink.
type retractFlags struct {
	recordFlags
	reason, author string
	eventAt        timeflag.Instant

	eventFiles []string // paths from --events
	yes        bool
}

func newRetractCommand(c *cli.Context) *cobra.Command {
	flags := &retractFlags{}
	cmd := &cobra.Command{
		Use:   "retract SUBJECT REVISION/POSITION --reason TEXT",
		Short: "Retract an event that was recorded by mistake",
		Long: `Retract an event that was recorded by mistake, as if it had never happened. To find
the event's REVISION/POSITION, run 'consentd subject history SUBJECT'. You can omit the position
if the id has only one event at that revision.

The history keeps both the event and its retraction, and a retraction can itself be retracted.
Retracting an erasure lifts its suppression but doesn't restore the erased data, which you must
record again.

To retract many events, pass lines of 'consentd subject history --ids' with --events. The command
validates the whole file, counts the ids that become allowed or denied, including linked ids, and
asks for confirmation. It skips events that are already retracted, so you can rerun it after an
interruption. It requires the roles read and record.

If an id's history is too long for retractions, the command retracts the events of all other ids,
prints a remedy for that id, and exits with code 1.`,
		Example: `  consentd record retract user-42 AQAAAAAAAAAFAAAAAAAAAAc/0 --reason "wrong user"
  consentd record retract --events wrong.ndjson --reason "bad deploy" --dry-run`,
		Args: flags.checkArgs,
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			if len(flags.eventFiles) > 0 {
				return retractFile(cmd.Context(), c, flags)
			}

			retraction, err := flags.retraction(args[1])
			if err != nil {
				return err
			}
			return writeAll(cmd.Context(), c, &flags.recordFlags, &consentv1.Event{
				Subject:    args[0],
				Kind:       consentv1.EventKind_EVENT_KIND_RETRACTED,
				Retraction: retraction,
			})
		}),
	}

	cmd.Flags().StringVar(&flags.reason, "reason", "",
		"reason for the retraction; must not contain personal data")
	cmd.Flags().StringVar(&flags.author, "author", "",
		"author of the retraction, such as \"service desk\" (default: your user name)")
	cmd.Flags().Func("event-at",
		"`time` of the event; required if several events have the same revision and "+
			"position", flags.eventAt.Set)
	cmd.Flags().StringArrayVar(&flags.eventFiles, "events", nil,
		"`FILE` with the lines of 'consentd subject history --ids' to retract, or - for standard "+
			"input")
	cmd.Flags().BoolVar(&flags.yes, "yes", false, "with --events, don't ask for confirmation")
	flags.times.AddFlag(cmd.Flags(), "UTC")
	flags.addWrite(cmd.Flags())
	return cmd
}

const eventNameHelp = "revision and position, as 'consentd subject history' lists them"

// checkArgs checks the arguments of record retract, and rejects the flags of its other form.
func (f *retractFlags) checkArgs(cmd *cobra.Command, args []string) error {
	switch {
	case len(f.eventFiles) == 0 && f.yes:
		return cli.UsageErrorf("--yes requires --events")
	case len(f.eventFiles) == 0:
		return requireSubjectAndEvent(cmd, args)
	case len(f.eventFiles) > 1:
		return cli.UsageErrorf("--events accepts one file: concatenate the files")
	case len(args) > 0:
		return cli.UsageErrorf("--events can't be combined with SUBJECT")
	}

	for _, flag := range []string{"event-at", "timezone", "request-id", "everywhere"} {
		if cmd.Flags().Changed(flag) {
			return cli.UsageErrorf("--%s applies only to a single event: omit it with --events",
				flag)
		}
	}
	return nil
}

func requireSubjectAndEvent(cmd *cobra.Command, args []string) error {
	if len(args) > 2 {
		return cli.UsageErrorf("expected one id and one event: %s", eventNameHelp)
	}
	if err := cli.RequireSubject(cmd, args); err != nil {
		return err
	}
	if len(args) < 2 {
		return cli.UsageErrorf("missing event: specify its %s", eventNameHelp)
	}
	return nil
}

// retraction builds a retraction of the event that the user identified on the command line.
// eventName has the form REVISION or REVISION/POSITION.
func (f *retractFlags) retraction(eventName string) (*consentv1.Retraction, error) {
	retraction, err := f.newRetraction()
	if err != nil {
		return nil, err
	}

	revision, position, hasPosition := strings.Cut(eventName, "/")
	retraction.Revision = revision
	if !f.eventAt.IsZero() {
		at := f.times.Parse("--event-at ", f.eventAt, timeflag.EarliestTime)
		retraction.EventOccurredAt = timestamppb.New(at)
	}
	if hasPosition {
		number, err := strconv.ParseUint(position, 10, 32)
		if err != nil {
			return nil, cli.UsageErrorf("invalid event %q: use %s", eventName, eventNameHelp)
		}
		retraction.Position = new(uint32(number))
	}
	return retraction, nil
}

// newRetraction returns a retraction with a reason and an author, but without an event.
func (f *retractFlags) newRetraction() (*consentv1.Retraction, error) {
	if strings.TrimSpace(f.reason) == "" {
		return nil, cli.UsageErrorf(`missing --reason: describe the mistake, such as ` +
			`--reason "wrong user"`)
	}
	author, err := retractionAuthor(f.author)
	return &consentv1.Retraction{Reason: f.reason, Author: author}, err
}

func newUnlinkCommand(c *cli.Context, v verb) *cobra.Command {
	flags := &retractFlags{}
	cmd := &cobra.Command{
		Use:   "unlink SUBJECT [ID ...]",
		Short: v.short,
		Long: `Unlink an id from a person's other ids, or retract a mistaken link. Pass SUBJECT
alone if the person no longer uses that id, such as an old phone number. The other ids stay linked
to each other. Existing opt-outs still apply to all formerly linked ids, until they are lifted
under the id that they were recorded for.

If the id is reassigned to someone else, record 'invalidate --all' first, and unlink the id within
five minutes. Its opt-outs then stay with the previous owner's other ids only, provided that it
was still linked at the time of the invalidation.

Pass additional ids to declare that they never belonged to the same person as SUBJECT. The links
between them and SUBJECT are retracted, so each opt-out applies only to its own id. All other
links of SUBJECT are kept.`,
		Example: v.example(),
		Args:    cli.RequireSubject,
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			if len(args) > 1 {
				return unlinkIDs(c, cmd, args[0], args[1:], flags)
			}
			if flags.reason != "" || flags.author != "" {
				return cli.UsageErrorf("--reason and --author require ids after SUBJECT")
			}
			event, err := flags.event(v, args)
			if err != nil {
				return err
			}
			return writeAll(cmd.Context(), c, &flags.recordFlags, event)
		}),
	}
	flags.add(cmd, v)
	cmd.Flags().StringVar(&flags.reason, "reason", "",
		"reason for retracting the link, if you pass additional ids; must not contain personal "+
			"data")
	cmd.Flags().StringVar(&flags.author, "author", "",
		"author of the retraction, if you pass additional ids (default: your user name)")
	return cmd
}

// unlinkIDs retracts the links between a subject and other ids.
func unlinkIDs(
	c *cli.Context, cmd *cobra.Command, subject string, ids []string, f *retractFlags,
) error {
	for _, flag := range []string{"at", "notice-version", "method", "source", "proof"} {
		if cmd.Flags().Changed(flag) {
			return cli.UsageErrorf("--%s isn't supported when unlinking specific ids, which "+
				"retracts the original link events", flag)
		}
	}

	if err := cli.CheckFurtherIDs(ids); err != nil {
		return err
	}
	author, err := retractionAuthor(f.author)
	if err != nil {
		return err
	}

	reason := f.reason
	if strings.TrimSpace(reason) == "" {
		reason = "the ids belong to different people"
	}
	links, err := linksBetween(cmd.Context(), c, subject, ids)
	if err != nil {
		return err
	}

	f.unlinks = ids
	var events []*consentv1.Event
	for _, link := range links {
		events = append(events, &consentv1.Event{
			Subject: subject,
			Kind:    consentv1.EventKind_EVENT_KIND_RETRACTED,
			Retraction: &consentv1.Retraction{
				Revision: link.GetRevision(),
				Position: link.Position,
				Reason:   reason,
				Author:   author,
			},
		})
	}
	return writeAll(cmd.Context(), c, &f.recordFlags, events...)
}

// retractionAuthor returns the given author, defaulting to the OS user name.
func retractionAuthor(given string) (string, error) {
	if given != "" {
		return given, nil
	}
	self, err := user.Current()
	if err != nil || self.Username == "" {
		return "",
			cli.UsageErrorf("missing --author: add the person or team, such as --author " +
				`"service desk"`)
	}
	return self.Username, nil
}

// linksBetween returns the subject's links that include any of the ids. It fails if an id has no
// such link, or if a link includes other ids too, which a retraction would also unlink.
func linksBetween(
	ctx context.Context, c *cli.Context, subject string, ids []string,
) (between []*consentv1.RecordedEvent, err error) {
	links, err := effectiveLinks(ctx, c, subject)
	if err != nil {
		return nil, err
	}
	namedIDs, err := idsByLink(ctx, c, links, ids)
	if err != nil {
		return nil, err
	}

	for _, link := range links {
		named := len(namedIDs[link.GetLink()])
		if named == 0 {
			continue
		}
		if all := int(link.GetLinkedIds()); named < all {
			return nil, fmt.Errorf("nothing was written: the link created at %s includes %s, and "+
				"can only be retracted as a whole. Pass all of its ids and then relink the "+
				"correct ones, or use 'consentd record retract SUBJECT %s'",
				cli.TimeCell(link.GetEvent().GetOccurredAt()),
				wording.CountOf(uint64(all), "other id"),
				cli.NamedEvent(link.GetRevision(), link.Position))
		}
		between = append(between, link)
	}
	return between, nil
}

// idsByLink groups ids by the links in their histories, considering only the given links. It fails
// if an id belongs to none of them.
func idsByLink(
	ctx context.Context, c *cli.Context, links []*consentv1.RecordedEvent, ids []string,
) (map[string]map[string]bool, error) {
	byLink := map[string]map[string]bool{}
	for _, link := range links {
		byLink[link.GetLink()] = map[string]bool{}
	}

	for i, id := range ids {
		ownLinks, err := effectiveLinks(ctx, c, id)
		if err != nil {
			return nil, err
		}

		isLinked := false
		for _, link := range ownLinks {
			if named, isShared := byLink[link.GetLink()]; isShared {
				// Ids that differ only in case or surrounding whitespace count once.
				named[strings.ToLower(strings.TrimSpace(id))] = true
				isLinked = true
			}
		}
		if !isLinked {
			return nil, fmt.Errorf("nothing was written: id %d of %d isn't directly linked to "+
				"SUBJECT. Pass a directly linked id, or pass only SUBJECT to unlink it from all "+
				"ids", i+1, len(ids))
		}
	}
	return byLink, nil
}

// effectiveLinks returns the unretracted links in a subject's history. It includes links that were
// later unlinked, because their ids still share the earlier opt-outs.
func effectiveLinks(
	ctx context.Context, c *cli.Context, subject string,
) (links []*consentv1.RecordedEvent, err error) {
	history, _, err := timeflag.History(ctx, c, subject, cli.FullyConsistent(), false)
	for _, event := range history {
		isLink := event.GetEvent().GetKind() == consentv1.EventKind_EVENT_KIND_LINKED
		if isLink && event.GetRetractedAt() == nil {
			links = append(links, event)
		}
	}
	return links, err
}

// reportLinked explains how a write affects currently or formerly linked ids.
func reportLinked(c *cli.Context, w *recordWrite) {
	takeBack := "undo this with 'consentd record retract', and "
	if w.flags.dryRun {
		takeBack = ""
	}
	keepsData := w.receipts == nil || slices.ContainsFunc(w.receipts, func(r people.Receipt) bool {
		return r.MayHaveOtherIDs
	})
	isLinked := slices.ContainsFunc(w.reply.GetComparison().GetSubjects(),
		(*consentv1.ComparedSubject).GetLinked)
	switch kind := w.events[0].GetKind(); {
	case kind == consentv1.EventKind_EVENT_KIND_UNLINKED &&
		slices.Contains(w.reply.GetEffects(), consentv1.Effect_EFFECT_APPLIED):
		c.Messagef("consentd: existing opt-outs still apply to all formerly linked ids, but new "+
			"opt-outs won't be shared. If the ids were linked by mistake, %srun 'consentd record "+
			"unlink SUBJECT ID'. If the id has a new owner, see 'consentd record unlink --help'",
			takeBack)
	case !isLinked:
	case kind == consentv1.EventKind_EVENT_KIND_LINKED &&
		slices.Contains(w.reply.GetEffects(), consentv1.Effect_EFFECT_APPLIED):
		c.Messagef("consentd: one of these ids has existing links, so opt-outs are now shared "+
			"across all linked ids. If several people use that id, %suse a separate id for "+
			"each person in checks",
			takeBack)
	case kind == consentv1.EventKind_EVENT_KIND_ERASED && keepsData:
		c.Messagef("consentd: this opt-out applies to the linked ids too. To erase their data as " +
			"well, run 'consentd record erase' for each linked id")
	case people.EventOf(w.events[0]).CountsForLinked():
		c.Messagef(`consentd: this opt-out applies to the linked ids too`)
	}
}
