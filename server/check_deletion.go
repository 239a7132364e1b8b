package server

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/readview"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// CheckDeletion returns, for each owner, which of its data another system must delete.
func (s *permissionService) CheckDeletion(
	ctx context.Context, r *consentv1.CheckDeletionRequest,
) (*consentv1.CheckDeletionResponse, error) {
	// A sidecar's copy of a record may be stricter than the original, which only suits checks.
	if s.isSidecar() {
		return s.proxy.CheckDeletion(ctx, r)
	}

	owners := r.GetOwners()
	ids := len(owners) + len(r.GetIdsToMatch())
	for _, owner := range owners {
		ids += len(owner.GetAlsoKnownAs())
	}
	if ids == 0 || ids > checkcore.MaxDeletionIDs {
		return nil, rpcerror.Invalid("owners", "expected 1 to %d subjects and aliases, got %d",
			checkcore.MaxDeletionIDs, ids)
	}

	held, err := s.gate.AcquireLarge(ctx, ids)
	if err != nil {
		return nil, err
	}
	defer held.Release()

	call, response, err := s.startDeletionCall(ctx, r)
	if err != nil {
		return nil, err
	}
	job, err := s.pacer.Begin(ctx)
	if err != nil {
		return nil, err
	}
	defer job.End()

	response.MatchKeys = make([]string, len(r.GetIdsToMatch()))
	for i, id := range r.GetIdsToMatch() {
		job.Pace()
		if response.MatchKeys[i], err = call.matchKey(ctx, id); err != nil {
			return nil, err
		}
	}

	response.Deletions = make([]*consentv1.Deletion, len(owners))
	for i, owner := range owners {
		job.Pace()
		deletion, err := call.decide(ctx, owner)
		if err != nil {
			return nil, err
		}
		response.Deletions[i] = deletionMessage(deletion)
	}
	return response, nil
}

// deletionCall is the state of one CheckDeletion call on a replica.
type deletionCall struct {
	state   State
	records Records
	views   *readview.Loader
	tenant  *policy.Tenant
	decider *rules.DeletionDecider

	// known holds the records as of revision, by normalized id. A customer and their cookies
	// are each other's aliases, so most ids occur several times.
	revision consent.Revision
	known    map[string]rules.Record
	// linked holds the records of each id's linked ids, which are read from disk.
	linked map[string]map[event.Pseudonym]rules.Record

	// These fields are reused for each owner.
	buffer rules.Buffer
	ids    []string
	person []rules.Record // the record of each of ids
}

// startDeletionCall loads the newest state. The response lacks the deletions.
func (s *permissionService) startDeletionCall(
	ctx context.Context, r *consentv1.CheckDeletionRequest,
) (*deletionCall, *consentv1.CheckDeletionResponse, error) {
	newest := &consentv1.Consistency{
		Requirement: &consentv1.Consistency_FullyConsistent{FullyConsistent: true},
	}
	view, tenant, err := s.views.Tenant(ctx, r.GetTenant(), newest, readview.Blocking)
	if err != nil {
		return nil, nil, err
	}
	permission := tenant.Policy.Permission(r.GetPermission())
	if permission == nil {
		var subject string
		if owners := r.GetOwners(); len(owners) > 0 {
			subject = owners[0].GetSubject()
		}
		return nil, nil, rpcerror.UnknownPermission(tenant, r.GetPermission(), subject)
	}

	now := view.Interval(s.Now())
	call := &deletionCall{
		state:    s.State,
		records:  s.Records,
		views:    s.views,
		tenant:   tenant,
		decider:  rules.NewDeletionDecider(tenant, permission, r.GetDeleteExpired(), now),
		revision: view.Revision,
		known:    make(map[string]rules.Record, len(r.GetOwners())),
		linked:   map[string]map[event.Pseudonym]rules.Record{},
	}
	return call, &consentv1.CheckDeletionResponse{
		Revision:      s.views.Token(view.Revision),
		PolicyVersion: policyVersion(tenant),
	}, nil
}

// matchKey returns the key that all spellings of an id share, or "" if the id names nobody.
func (c *deletionCall) matchKey(ctx context.Context, id string) (string, error) {
	form, isValid, err := c.normalize(ctx, id)
	if err != nil || isValid || form == "" {
		return cmp.Or(subjectid.RestoredForm(form), form), err
	}

	// The opt-outs of "Bo <bo@example.com>" are recorded under the address, so the doubt about that
	// id concerns the address too.
	if addresses := subjectid.AddressesIn(id, c.tenant.KeepsCase()); len(addresses) == 1 {
		return addresses[0], nil
	}
	return id, nil
}

// normalize returns the canonical form of a valid id, and an invalid id unchanged. The form is
// empty if the id names nobody.
func (c *deletionCall) normalize(
	ctx context.Context, id string,
) (form string, isValid bool, _ error) {
	form, problem := subjectid.Checkable(id, c.tenant.KeepsCase())
	switch {
	case problem != "" && checkcore.IsNobody(id):
		return "", false, nil
	case problem != "":
		return id, false, nil
	case !mayBeMissing(form):
		return form, true, nil
	}

	// A restricted id keeps the data of everybody whom it connects, so it can do no harm.
	record, err := c.state.Record(ctx, c.tenant, form, &c.buffer)
	if err != nil || record.RestrictedAt() == 0 {
		return "", false, err
	}
	return form, true, nil
}

// mayBeMissing reports whether a valid id is also what exports write for a missing one. Checks
// accept it, because connecting strangers only denies more there.
func mayBeMissing(id string) bool {
	switch id = strings.TrimSpace(id); id {
	case "NA", "NaT", "NA_character_", "NA_integer_", "NA_real_", "#NV", `\\N`,
		"unknown", "Unknown", "UNKNOWN", "(not set)":
		return true
	}
	return strings.TrimFunc(id, unicode.IsPunct) == ""
}

// decide returns the zero Deletion if the owner can get no answer.
func (c *deletionCall) decide(
	ctx context.Context, owner *consentv1.DataOwner,
) (rules.Deletion, error) {
	if isUsable, err := c.setIDs(ctx, owner); !isUsable {
		return rules.Deletion{}, err
	}
	if err := c.readPerson(ctx); err != nil {
		return rules.Deletion{}, err
	}
	deletion := c.decider.Decide(c.person)
	if deletion.UpTo == 0 {
		return deletion, nil
	}

	// A record has the opt-outs of its linked ids, but not their contracts and grounds.
	linked, err := c.readLinked(ctx)
	if err != nil || len(linked) == 0 {
		return deletion, err
	}
	withLinked := c.decider.Decide(slices.Concat(c.person, linked))
	if withLinked.UpTo < deletion.UpTo {
		return withLinked, nil
	}
	return deletion, nil
}

// setIDs normalizes the owner's ids. It returns false if one is unreadable, or there are too many.
func (c *deletionCall) setIDs(ctx context.Context, owner *consentv1.DataOwner) (bool, error) {
	subject, isValid, err := c.normalize(ctx, owner.GetSubject())
	if !isValid || len(owner.GetAlsoKnownAs()) > checkcore.MaxDeletionAliases {
		return false, err
	}

	c.ids = append(c.ids[:0], subject)
	for _, alias := range owner.GetAlsoKnownAs() {
		id, isValid, err := c.normalize(ctx, alias)
		switch {
		case err != nil:
			return false, err
		case id == "", id == subject: // as an alias, the subject's erasure would be a withdrawal
		case !isValid:
			return false, nil
		default:
			c.ids = append(c.ids, id)
		}
	}

	// An alias may be repeated, and merging a record twice can deny more than merging it once.
	aliases := c.ids[1:]
	slices.Sort(aliases)
	c.ids = c.ids[:1+len(slices.Compact(aliases))]
	return true, nil
}

// readPerson reads the records of c.ids as of one revision. Otherwise it could see an opt-out under
// one id, but miss an earlier restriction under another.
func (c *deletionCall) readPerson(ctx context.Context) error {
	for {
		c.person = c.person[:0]
		for _, id := range c.ids {
			record, isKnown := c.known[id]
			if !isKnown {
				found, err := c.state.Record(ctx, c.tenant, id, &c.buffer)
				if err != nil {
					return err
				}
				record = slices.Clone(found)
				c.known[id] = record
			}
			c.person = append(c.person, record)
		}

		at := c.revision
		if at.Index = checkcore.LastChange(c.person); at.Index <= c.revision.Index {
			return nil
		}

		// A write has raced with the reads, so repeat them under a newer view.
		view, err := c.views.View(ctx, consent.Consistency{AtLeast: at})
		if errors.Is(err, consent.ErrEpoch) { // a backup was restored concurrently
			return consent.ErrNotReady
		}
		if err != nil {
			return err
		}
		c.revision = view.Revision
		clear(c.known)
	}
}

// readLinked returns the records of the ids that are linked to one of c.ids.
func (c *deletionCall) readLinked(ctx context.Context) (_ []rules.Record, err error) {
	all := map[event.Pseudonym]rules.Record{}
	for i, id := range c.ids {
		if !c.person[i].HasLinks() {
			continue
		}

		if _, isRead := c.linked[id]; !isRead {
			c.linked[id], err = c.records.LinkedRecords(ctx, c.tenant, id, event.MaxTime)
			if err != nil {
				return nil, err
			}
		}
		maps.Copy(all, c.linked[id])
	}
	return slices.Collect(maps.Values(all)), nil
}

func deletionMessage(d rules.Deletion) *consentv1.Deletion {
	message := &consentv1.Deletion{Reason: consentv1.Reason(d.Reason)}
	switch d.UpTo {
	case 0:
	case event.MaxTime:
		message.Extent = &consentv1.Deletion_All{All: true}
	default:
		message.Extent = &consentv1.Deletion_UpTo{UpTo: protoevent.Timestamp(d.UpTo)}
	}
	return message
}
