package console

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"path"
	"slices"
	"time"

	"github.com/consentd/consentd/cmd/internal/backoffice/importer"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/lists"
)

// listPreview holds the changes that importing a part of a list would make. The records may change
// at any time, so a preview is shown only once.
type listPreview struct {
	part    string // recordAll or recordOptOuts
	changes *importer.Changes
}

// digestOf returns a fingerprint of changes.
func digestOf(changes *importer.Changes) string {
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%#v", *changes)))
}

// recordData is the template data for an import preview.
type recordData struct {
	listData
	Part     string
	Sequence int // number of earlier imports; detects a duplicate submission
	Revision int // see confirmation
	Digest   string
	Ways     []deniedChannel

	IsAskedAgain bool // the last import recorded nothing, because its preview was outdated
	// Resubscribed counts the people whose opt-out would be recorded without their later consent.
	Resubscribed int

	Changes []listChange
	// Blocked lists the ids that would lose a permission because of a purchased list. "" stands for
	// linked ids that aren't in the list.
	Blocked          []string
	OverridesOptOuts bool // somebody who had opted out becomes allowed
	IsUnclear        bool // some decisions couldn't be read
}

// listChange counts the people whose decision for a permission would change after an import.
type listChange struct {
	Permission                string // the permission's title
	Allowed, OptedOut, Denied int    // as in importer.Change
}

// deniedChannel counts the people in a list who opt out of a channel that the list isn't about,
// such as phone calls in an email list.
type deniedChannel struct {
	Way       string // display text, such as "by phone"
	People    int
	IsUnknown bool // the policy has no permission for this channel
}

// previewList shows what importing a checked list would change. It first computes the changed
// decisions in a background task.
func previewList(r *request, now listCheck, check *listCheck) error {
	part := path.Base(r.URL.Path)
	switch {
	case now.stop != nil:
		return r.redirect(now.path + "/running")
	case now.result == nil, now.result.IsUnclear:
		return r.redirect(now.path)
	}

	data := recordData{
		listData: r.describeCheck(&now),
		Part:     part,
		Sequence: len(now.recorded),
		Revision: now.revision,
	}
	changes := &importer.Changes{Incomplete: true}
	switch {
	case data.hasImported(part):
		// The user navigated back to the preview after the import.
		return r.render(http.StatusOK, "list-record-done", data)
	case now.preview != nil && now.preview.part == part:
		changes = now.preview.changes
	case now.files != nil:
		return r.beginComparison(check, part)
	}

	// The progress page's script fetches the preview before it navigates there.
	if r.Header.Get("Sec-Fetch-Dest") != "empty" {
		r.console.checks.update(func() { check.preview = nil })
	}

	words := r.words(0)
	data.Ways = deniedChannels(words, now.result.others)
	data.setChanges(words, changes)
	if part == recordOptOuts {
		data.HasConsents = false
		data.Resubscribed = now.result.latest.resubscribed()
	}
	if n := len(now.recorded); n > 0 {
		data.IsAskedAgain = errors.Is(now.recorded[n-1].err, errOutdatedPreview)
	}
	return r.render(http.StatusOK, "list-record", data)
}

// deniedChannels describes the opt-outs from channels other than the list's own.
func deniedChannels(words *people.Renderer, byChannel map[string]peopleSet) (ways []deniedChannel) {
	pol := words.Policy()
	for _, channel := range slices.Sorted(maps.Keys(byChannel)) {
		hasChannel := func(p policy.Permission) bool { return p.Channel == channel }
		ways = append(ways, deniedChannel{
			Way:       words.Channel(channel),
			People:    len(byChannel[channel]),
			IsUnknown: pol != nil && !slices.ContainsFunc(pol.Permissions, hasChannel),
		})
	}
	return ways
}

// setChanges fills in the changed decisions, in policy order.
func (data *recordData) setChanges(words *people.Renderer, changes *importer.Changes) {
	data.Digest = digestOf(changes)
	data.IsUnclear = changes.Incomplete
	data.Blocked = changes.Blocked

	// The order is empty if the policy can't be read at the moment.
	order := words.Permissions()
	byPolicy := func(a, b importer.Change) int {
		return slices.Index(order, a.Permission) - slices.Index(order, b.Permission)
	}
	for _, change := range slices.SortedStableFunc(slices.Values(changes.Permissions), byPolicy) {
		data.Changes = append(data.Changes, listChange{
			Permission: words.Permission(change.Permission),
			Allowed:    change.Allowed,
			OptedOut:   change.OptedOut,
			Denied:     change.Denied,
		})
		data.OverridesOptOuts = data.OverridesOptOuts || change.OptedOut > 0
	}
}

// beginComparison starts the comparison, and redirects to the progress page.
func (r *request) beginComparison(check *listCheck, part string) error {
	checks := &r.console.checks
	ctx, err := checks.reserve(r.session.ended, check)
	if err != nil {
		return err
	}
	now := checks.snapshot(check)

	progress := func(rows int, done float64) {
		checks.update(func() { check.rows, check.done = rows, done })
	}
	progress(0, 0)

	done := make(chan struct{})
	go func() {
		defer close(done)
		changes := r.console.compareList(ctx, &now, part, progress)

		checks.update(func() {
			check.next = check.path
			if wasStopped := ctx.Err() != nil; wasStopped {
				return
			}
			check.next += "/" + part
			check.preview = &listPreview{part, changes}
		})
		checks.release(check, nil, nil)
	}()

	// Wait briefly, so that a small list skips the progress page.
	select {
	case <-done:
	case <-time.After(time.Second):
	}
	return r.redirect(now.path + "/running")
}

// compareList returns the decisions that an import would change. The part argument selects the
// whole list (recordAll) or only its opt-outs (recordOptOuts). Changes.Blocked is limited to ids
// from purchased lists. On error, the result is marked as incomplete.
func (c *Console) compareList(
	ctx context.Context, check *listCheck, part string, progress func(rows int, done float64),
) *importer.Changes {
	list, err := check.open(ctx, part)
	if err != nil {
		return &importer.Changes{Incomplete: true}
	}
	defer list.Close() //nolint:errcheck // it is in memory

	bought := peopleSet{}
	rows := 0
	visit := func(row *lists.Row) {
		if check.optionsOf(row.List).IsBought() {
			for _, event := range row.Events {
				bought.add(event.GetSubject())
				bought.add("") // in Changes.Blocked, "" stands for linked ids outside the list
			}
		}

		rows++
		if rows%1000 == 0 {
			done, total := list.Progress()
			progress(rows, float64(done)/float64(max(1, total)))
		}
	}

	options := importer.Options{Tenant: c.o.Tenant, RefusalsOnly: part == recordOptOuts}
	changes, _ := importer.Compare(ctx, check.owner.client.ForTenant(c.o.Tenant), list, options, visit)

	// Keep only the ids from bought lists: bought.add returns true for ids not yet in the set.
	changes.Blocked = slices.DeleteFunc(changes.Blocked, bought.add)
	return changes
}
