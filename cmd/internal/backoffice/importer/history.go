package importer

import (
	"cmp"
	"context"
	"slices"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	// historyPageSize is small, because the server counts the ids of each import that it lists.
	historyPageSize = 20
	maxNeighbors    = 5 // maximum length of the result of Neighbors
)

// Since returns a tenant's imports as the server has them now, newest first. The result reaches
// back at least to the import with the given number. It requires the role read or record.
func Since(
	ctx context.Context, server *client.Client, tenant string, number uint64,
) ([]*consentv1.ListedImport, error) {
	return listUntil(ctx, server, tenant, func(listed *consentv1.ListedImport) bool {
		return listed.GetNumber() <= number
	})
}

// IsUndone reports whether an import has been undone completely. The number of ids alone doesn't
// tell: an import that repeats an earlier one has none, but keeps its rows if that one is undone.
func IsUndone(listed *consentv1.ListedImport) bool {
	return listed.GetUndoneAt() != nil && listed.GetSubjects() == 0
}

// Neighbors returns the imports that began closest to the given one and still apply, closest
// first. It requires the role read or record.
//
// An import is interrupted, repeated, and the repetition is undone. The rows of the first attempt
// stay. The server doesn't know which imports had the same list, so only the user can tell.
func Neighbors(
	ctx context.Context, server *client.Client, tenant string, number uint64,
) ([]*consentv1.ListedImport, error) {
	isOther := func(listed *consentv1.ListedImport) bool {
		return listed.GetNumber() != number && !IsUndone(listed)
	}
	earlier := 0
	all, err := listUntil(ctx, server, tenant, func(listed *consentv1.ListedImport) bool {
		if isOther(listed) && listed.GetNumber() < number {
			earlier++
		}
		return earlier == maxNeighbors
	})

	// An import's number is the time at which it began.
	distance := func(listed *consentv1.ListedImport) uint64 {
		return max(listed.GetNumber(), number) - min(listed.GetNumber(), number)
	}
	all = slices.DeleteFunc(all, func(l *consentv1.ListedImport) bool { return !isOther(l) })
	slices.SortFunc(all, func(a, b *consentv1.ListedImport) int {
		return cmp.Compare(distance(a), distance(b))
	})
	return all[:min(len(all), maxNeighbors)], err
}

// listUntil returns a tenant's imports, from the newest to the first that isLast accepts.
func listUntil(
	ctx context.Context, server *client.Client, tenant string,
	isLast func(*consentv1.ListedImport) bool,
) (all []*consentv1.ListedImport, _ error) {
	records := consentv1.NewRecordServiceClient(server.Conn())
	request := &consentv1.ListImportsRequest{Tenant: tenant, PageSize: historyPageSize}
	for {
		page, err := people.Ask(ctx, server, records.ListImports, request)
		if err != nil {
			return nil, err
		}

		for _, listed := range page.GetImports() {
			all = append(all, listed)
			if isLast(listed) {
				return all, nil
			}
		}

		request.PageToken = page.GetNextPageToken()
		if request.GetPageToken() == "" {
			return all, nil
		}
	}
}
