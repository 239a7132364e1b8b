package recordcmd

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"
)

func newEraseCommand(c *cli.Context, v verb) *cobra.Command {
	flags := &recordFlags{}
	cmd := &cobra.Command{
		Use:   v.name + " ID ...",
		Short: v.short,
		Long: `Erase the data of one or more ids, and print a receipt. The receipt lists what was
erased and what is retained, on which legal ground and until when. Opt-outs are retained so that
the person isn't contacted again.

Linked ids aren't erased automatically, so list all of the person's ids. In a script, put --
before the ids, so that none is mistaken for a flag or a permission.`,
		Example: v.example(),
		Args:    cli.RequireSubject,
		RunE: c.WrapRun(func(cmd *cobra.Command, ids []string) error {
			events, err := flags.erasures(v, ids, cmd.ArgsLenAtDash() == 0)
			if err != nil {
				return err
			}
			return writeAll(cmd.Context(), c, flags, events...)
		}),
	}
	flags.add(cmd, v)
	return cmd
}

// erasures returns an erasure for each distinct id. areLiteral is set if the ids follow "--".
func (f *recordFlags) erasures(v verb, ids []string, areLiteral bool) ([]*consentv1.Event, error) {
	ev, err := f.event(v, ids[:1])
	if err != nil {
		return nil, err
	}

	// Other subcommands take details and permissions after the id. Catch any that were passed here
	// by mistake.
	for _, id := range ids[1:] {
		switch key, value, isDetail := strings.Cut(id, "="); {
		case strings.TrimSpace(id) == "":
			return nil, cli.UsageErrorf("one of the ids is empty")
		case areLiteral:
		case isDetail:
			if err := f.setDetail(ev, v, key, value); err != nil {
				return nil, err
			}
		case strings.Contains(id, "/") && event.ValidPermission(strings.ToLower(id)) == nil:
			return nil, cli.UsageErrorf("record %s applies to the whole person: remove the "+
				"permission %s, or put -- before all ids if it is an id", v.name, id)
		}
	}

	var events []*consentv1.Event
	for i, id := range ids {
		if !slices.Contains(ids[:i], id) {
			erasure := proto.CloneOf(ev)
			erasure.Subject = id
			events = append(events, erasure)
		}
	}
	if len(events) > maxWriteEvents {
		return nil, cli.UsageErrorf("too many ids (%d): the limit is %d per command", len(events),
			maxWriteEvents)
	}
	return events, nil
}

// erases reports whether the write is an erasure.
func (w *recordWrite) erases() bool {
	return w.events[0].GetKind() == consentv1.EventKind_EVENT_KIND_ERASED
}

// printReceipts prints the erased and the retained events of each id.
func printReceipts(w io.Writer, receipts []people.Receipt) {
	if len(receipts) == 0 {
		return
	}
	fmt.Fprintln(w, "\nSUBJECT\tDATA\tEVENTS\tUNTIL\tREASON")
	for _, r := range receipts {
		remark := "-"
		if r.AgeErased {
			remark = "a child's age is erased too: if the child consents again, record the birth " +
				"date again, or the child is treated as an adult"
		}
		fmt.Fprintf(w, "%s\tERASED\t%s\t-\t%s\n", r.Subject, kindCounts(r.Erased), remark)
		for _, k := range r.Kept {
			until := "-"
			if k.Until != nil {
				until = k.Until.Format(time.DateOnly)
			}
			fmt.Fprintf(w, "%s\tKEPT\t%s\t%s\t%s (%s)\n", r.Subject, kindCounts(k.Events), until,
				k.Reason, k.Law)
		}
	}
}

// kindCounts formats event counts by kind.
func kindCounts(counts map[string]int) string {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		list = append(list, fmt.Sprintf("%s: %d", cmp.Or(people.EventName(name)[0], name), counts[name]))
	}
	return cmp.Or(strings.Join(list, ", "), "none")
}
