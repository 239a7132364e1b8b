package recordcmd

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/tableflags"
	"github.com/consentd/consentd/cmd/internal/cli/timeflag"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// NewSubjectCommand returns the subject command.
func NewSubjectCommand(c *cli.Context) *cobra.Command {
	return cli.NewGroup("subject", "Show and export what is stored about a person",
		newSubjectShowCommand(c), newSubjectHistoryCommand(c), newSubjectExportCommand(c))
}

func newSubjectShowCommand(c *cli.Context) *cobra.Command {
	var q cli.CheckFlags
	cmd := &cobra.Command{
		Use:   "show SUBJECT",
		Short: "Show the current record of an id",
		Long: `Show the current record of an id. If the id is linked to other ids, the output also
shows their opt-outs and what is allowed under each of them.`,
		Example: "  consentd subject show user-42",
		Args:    oneSubject,
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			return showSubject(cmd.Context(), c, args[0], q.Consistency())
		}),
	}
	q.AddConsistency(cmd)
	return cmd
}

// showSubject prints an id's record, and the permissions allowed under its linked ids.
func showSubject(
	ctx context.Context, c *cli.Context, id string, required *consentv1.Consistency,
) error {
	var reply *consentv1.GetRecordResponse
	err := c.Call(ctx, func(ctx context.Context, server *cli.Connection) (err error) {
		reply, err = server.Records.GetRecord(ctx, &consentv1.GetRecordRequest{
			Tenant:      c.NamedTenant(),
			Subject:     id,
			Consistency: required,
		})
		return err
	})
	if err != nil {
		return err
	}

	out := cli.Object{
		{Name: "subject", Value: id}, {Name: "pseudonym", Value: reply.GetPseudonym()},
		{Name: "revision", Value: reply.GetRevision()}, {Name: "record"},
	}
	if reply.GetRecord() == nil {
		c.Messagef("consentd: nothing is recorded for this id")
		return c.Print(out, func(io.Writer) {})
	}
	out[len(out)-1].Value = cli.MessageOutput(reply.GetRecord())

	var linked []linkedOutput
	if reply.GetRecord().GetLinkedAt() != nil {
		// Print the record even if this fails: records stay readable while checks are unavailable.
		if linked, err = allowedLinked(ctx, c, id, reply.GetRevision()); err != nil {
			text, _ := c.ErrorText(err)
			c.Messagef("consentd: failed to check the linked ids: %s", text)
		}
		out = append(out, cli.Object{{Name: "allowed_linked", Value: linked}}...)
	}

	return c.Print(out, func(w io.Writer) {
		printRecord(w, reply)
		printLinked(w, linked)
	})
}

func oneSubject(cmd *cobra.Command, args []string) error {
	if len(args) > 1 {
		return cli.UsageErrorf("expected exactly one id")
	}
	return cli.RequireSubject(cmd, args)
}

func printRecord(w io.Writer, reply *consentv1.GetRecordResponse) {
	record := reply.GetRecord()
	if len(record.GetPermissions()) > 0 {
		fmt.Fprintln(w, "PERMISSION\tSTATE\tSINCE\tNOTICE\tPROVEN\tEXPLICIT\tCONFIRMED\t"+
			"LAST USED\tVALID FROM\tEXPIRES")
		for _, p := range record.GetPermissions() {
			fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%t\t%t\t%s\t%s\t%s\t%s\n", p.GetPermission(),
				cli.NameOf(p.GetState()), cli.TimeCell(p.GetSince()), p.GetNoticeVersion(),
				p.GetProven(), p.GetExplicit(), cli.TimeCell(p.GetConfirmedAt()),
				cli.TimeCell(p.GetLastUsedAt()), cli.TimeCell(p.GetValidFrom()),
				cli.TimeCell(p.GetExpiresAt()))
		}
		fmt.Fprintln(w)
	}
	if marks := record.GetMarks(); len(marks) > 0 {
		printMarks(w, marks)
		fmt.Fprintln(w)
	}
	if attributes := record.GetAttributes(); attributes != nil {
		for _, m := range cli.MessageOutput(attributes) {
			fmt.Fprintf(w, "%s:\t%v\n", m.Name, m.Value)
		}
	}
	for _, fact := range []struct {
		name string
		at   *timestamppb.Timestamp
	}{
		{"guardian authorized consents up to", record.GetAuthorisedUntil()},
		{"erased", record.GetErasedAt()}, {"suppressed", record.GetSuppressedAt()},
		{"restricted", record.GetRestrictedAt()}, {"linked with other ids", record.GetLinkedAt()},
		{"newest event", record.GetNewestEventAt()},
	} {
		if fact.at != nil {
			fmt.Fprintf(w, "%s:\t%s\n", fact.name, cli.TimeCell(fact.at))
		}
	}
	if names := record.GetAuthorisedPermissions(); len(names) > 0 {
		fmt.Fprintf(w, "guardian-authorized permissions:\t%s\n", strings.Join(names, ", "))
	}
	fmt.Fprintf(w, "revision:\t%s\n", record.GetRevision())
	fmt.Fprintf(w, "pseudonym in logs:\t%s\n", reply.GetPseudonym())
	if denials := record.GetLinkedDenials(); len(denials) > 0 {
		fmt.Fprint(w, "\nBlocking events of linked ids, which apply here too:\n")
		printMarks(w, denials)
	}
}

func printMarks(w io.Writer, marks []*consentv1.Mark) {
	fmt.Fprintln(w, "LATEST\tAPPLIES TO\tAT")
	for _, m := range marks {
		text := cli.NameOf(m.GetKind())
		switch {
		case m.GetObjection() != 0:
			text += " to " + cli.NameOf(m.GetObjection())
		case m.GetKind() == consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET:
			text = "guardian_authorised=false"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\n", text, cli.ScopeText(m.GetScope()), cli.TimeCell(m.GetAt()))
	}
}

func newSubjectHistoryCommand(c *cli.Context) *cobra.Command {
	f := &historyFlags{}
	cmd := &cobra.Command{
		Use:   "history SUBJECT",
		Short: "Show an id's events, oldest first (the audit log of writes)",
		Long: `Show an id's events, oldest first (the audit log of writes).

To list the events of many ids, use --ids. It prints one line of JSON per event, in the order of
the ids, and reads fully consistent data by default. Filter the lines, and pass them to 'consentd
record retract --events' to undo a bad deploy.

The field subject has the id without surrounding whitespace. If the list pads the id, listed_as has
that spelling, because an application may have recorded events under it.`,
		Example: `  consentd subject history user-42 -o json
  consentd subject history --ids customers.csv --column id --column email > all.ndjson`,
		Args: f.checkArgs,
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			if len(f.ids) > 0 {
				return listHistories(cmd.Context(), c, f)
			}

			events, revision, err := timeflag.History(
				cmd.Context(), c, args[0], f.Consistency(), f.retained)
			if err != nil {
				return err
			}
			out := cli.Object{
				{Name: "subject", Value: args[0]}, {Name: "revision", Value: revision},
				{Name: "events", Value: cli.MessageOutputs(events)},
			}
			if len(events) == 0 {
				c.Messagef("consentd: nothing is recorded for this id")
			}
			return c.Print(out, func(w io.Writer) { printHistory(w, events) })
		}),
	}
	cmd.Flags().BoolVar(&f.retained, "include-retained", false,
		"include records that were retained after an erasure (Sec. 7a UWG)")
	cmd.Flags().StringArrayVar(&f.ids, "ids", nil, idsUsage)
	cmd.Flags().StringArrayVar(&f.columns, "column", nil, "id `column` of the CSV file; repeatable")
	tableflags.AddEncoding(cmd.Flags(), &f.encoding)
	f.AddConsistency(cmd)
	return cmd
}

func printHistory(w io.Writer, events []*consentv1.RecordedEvent) {
	if len(events) == 0 {
		return
	}
	fmt.Fprintln(w, "OCCURRED\tEVENT\tAPPLIES TO\tDETAILS\tWRITTEN\tREVISION/POSITION")
	for _, recorded := range events {
		event := recorded.GetEvent()
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", cli.TimeCell(event.GetOccurredAt()),
			cli.NameOf(event.GetKind()), cli.EventScope(event),
			cli.OrDash(cli.EventDetails(recorded)), cli.TimeCell(recorded.GetStamp()),
			cli.NamedEvent(recorded.GetRevision(), recorded.Position))
	}
}
