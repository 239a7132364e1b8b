package recordcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/timeflag"
	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// linkedOutput is a permission that is allowed under a linked id.
type linkedOutput struct {
	Permission string `json:"permission"`
	Reason     string `json:"reason"`
	Pseudonym  string `json:"pseudonym"`
	// OnlyWith is the check flag that the ALLOW depends on, if any.
	OnlyWith string `json:"only_with,omitempty"`
}

// allowedLinked returns the permissions allowed under a person's linked ids, as of the given
// revision or later. An empty result is non-nil, because null means unknown in the JSON output.
func allowedLinked(
	ctx context.Context, c *cli.Context, id, revision string,
) ([]linkedOutput, error) {
	var answers []people.Answer
	err := c.Call(ctx, func(ctx context.Context, server *cli.Connection) (err error) {
		answers, _, err = timeflag.PeopleOf(c, server).Answers(ctx, &consentv1.ExplainRequest{
			Subject:       id,
			Consistency:   cli.AtLeast(revision),
			WithLinkedIds: true,
		})
		return err
	})

	// A tenant without a policy allows nothing, so return an empty list instead of an error.
	hasNoPolicy := errors.Is(err, consent.ErrUnknownTenant) ||
		errors.Is(err, consent.ErrUnknownVersion)
	if err != nil && !hasNoPolicy {
		return nil, err
	}

	list := []linkedOutput{}
	for _, answer := range answers {
		list = append(list, linkedOutputs(answer)...)
	}
	return list, nil
}

// linkedOutputs returns a line for each linked id under which a permission is allowed.
func linkedOutputs(answer people.Answer) (list []linkedOutput) {
	add := func(linked *consentv1.LinkedAnswer, onlyWith string) {
		isListed := func(l linkedOutput) bool { return l.Pseudonym == linked.GetPseudonym() }
		if !slices.ContainsFunc(list, isListed) {
			list = append(list, linkedOutput{
				Permission: answer.Permission,
				Reason:     cli.NameOf(linked.GetAnswer().GetReason()),
				Pseudonym:  linked.GetPseudonym(),
				OnlyWith:   onlyWith,
			})
		}
	}

	for _, linked := range answer.Linked {
		add(linked, "")
	}
	for _, linked := range answer.WidestLinked {
		if linked.GetAnswer().GetReason() == consentv1.Reason_REASON_EXISTING_CUSTOMER {
			add(linked, "--similar-goods")
		} else {
			add(linked, "--business")
		}
	}
	return list
}

func printLinked(w io.Writer, list []linkedOutput) {
	if len(list) == 0 {
		return
	}

	fmt.Fprint(w, "\nAllowed under linked ids:\n")
	fmt.Fprintln(w, "PERMISSION\tREASON\tONLY WITH\tPSEUDONYM OF THE ID")
	for _, l := range list {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", l.Permission, l.Reason, cli.OrDash(l.OnlyWith),
			l.Pseudonym)
	}
}
