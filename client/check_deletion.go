package client

import (
	"context"
	"iter"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/checkcore"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// DeletionQuestion selects the data that CheckDeletion decides about.
type DeletionQuestion struct {
	Permission string // the permission for which the data is stored
	// DeleteExpired also deletes all data of an id whose own consent has expired.
	DeleteExpired bool
}

// Deletion says which of the data under an id to delete. The zero value deletes nothing.
type Deletion struct {
	Subject string    // spelled as in the input
	All     bool      // delete everything
	UpTo    time.Time // unless zero, delete the data from this time or earlier
	// Reason is for logs: the restriction, basis or opt-out that decided, or else the state of the
	// first basis. It is zero if the id got no answer, because one of the person's ids is invalid,
	// or because they have over 1,000 aliases.
	Reason consent.Reason
}

// Covers reports whether to delete data from the given time. The zero time counts as old.
func (d Deletion) Covers(createdAt time.Time) bool {
	return d.All || (!d.UpTo.IsZero() && !createdAt.After(d.UpTo))
}

// CheckDeletion returns which stored data to delete, by the rule in docs/deleting-profiles.md. In
// doubt, it keeps the data. It sees every acknowledged write, and never uses the in-process cache.
//
// customers yields ids with their aliases, such as cookies, and may repeat an id. It is read into
// memory first. Each distinct id and alias then gets one Deletion, in order of appearance. A
// customer is decided with their aliases, and an alias with its customers and their other aliases.
// The server says which ids are spellings of each other. Empty ids and placeholders such as
// "undefined" are skipped, because they would connect strangers.
//
// Requests are retried as in CheckSegment. An error ends the sequence, and comes with the zero
// Deletion.
func (c *Client) CheckDeletion(
	ctx context.Context, q DeletionQuestion, customers iter.Seq2[string, []string],
) iter.Seq2[Deletion, error] {
	return func(yield func(Deletion, error) bool) {
		graph, err := newAliasGraph(customers, func(ids []string) ([]string, error) {
			response, err := c.askDeletions(ctx, &consentv1.CheckDeletionRequest{
				Tenant:     c.requestTenant,
				Permission: q.Permission,
				IdsToMatch: ids,
			})
			return response.GetMatchKeys(), err
		})
		if err != nil {
			yield(Deletion{}, err)
			return
		}

		request := &consentv1.CheckDeletionRequest{
			Tenant:        c.requestTenant,
			Permission:    q.Permission,
			DeleteExpired: q.DeleteExpired,
		}
		for rest := graph.ids; len(rest) > 0; rest = rest[len(request.Owners):] {
			request.Owners = graph.firstOwners(rest)
			response, err := c.askDeletions(ctx, request)
			if err != nil {
				yield(Deletion{}, err)
				return
			}

			for i, d := range response.GetDeletions() {
				deletion := Deletion{
					Subject: rest[i].text,
					All:     d.GetAll(),
					Reason:  consent.Reason(d.GetReason()),
				}
				if d.GetUpTo() != nil {
					deletion.UpTo = d.GetUpTo().AsTime()
				}
				if !yield(deletion, nil) {
					return
				}
			}
		}
	}
}

// askDeletions returns a response with a deletion for each owner, and a key for each id to match.
func (c *Client) askDeletions(
	ctx context.Context, r *consentv1.CheckDeletionRequest,
) (*consentv1.CheckDeletionResponse, error) {
	// The replicas may not know that they lack restrictions which the near cache has seen.
	if loss := c.near.knownLoss(); loss != nil {
		return nil, asError(loss)
	}

	var response *consentv1.CheckDeletionResponse
	err := c.retryFor(ctx, max(jobTimeout, c.o.timeout), func(ctx context.Context) (err error) {
		response, err = c.permissions.CheckDeletion(ctx, r)
		return err
	})
	switch {
	case err != nil:
		return nil, err
	case len(response.GetDeletions()) != len(r.GetOwners()),
		len(response.GetMatchKeys()) != len(r.GetIdsToMatch()):
		return nil, asError(errMismatch)
	}
	return response, nil
}

// aliasGraph connects customers with their aliases. It has one node for all spellings of an id, so
// that a restricted cookie of anna@example.com also keeps the data of Anna@example.com.
type aliasGraph struct {
	ids []spelledID // in order of appearance

	aliases, customers adjacency
	spellings          adjacency // indexes of ids

	// visits has the last search for a person's ids that found each node. lastVisit numbers the
	// searches, so that none has to reset the nodes.
	visits    []int32
	lastVisit int32
}

// spelledID is a distinct spelling of an id.
type spelledID struct {
	text string
	node int32
}

// adjacency lists the neighbors of each node in one array, because a slice for each of millions of
// nodes would double the memory of a job.
type adjacency struct {
	starts    []int32 // the position of each node's first neighbor, followed by the total
	neighbors []int32
}

// newAdjacency returns, for each node at one end (0 or 1) of the edges, the nodes at the other end.
func newAdjacency(nodes int, edges [][2]int32, end int) adjacency {
	a := adjacency{starts: make([]int32, nodes+1), neighbors: make([]int32, len(edges))}
	for _, edge := range edges {
		a.starts[edge[end]]++
	}
	for node := range nodes {
		a.starts[node+1] += a.starts[node]
	}

	// Each position is now the end of a node's neighbors. Filling them in moves it to their start.
	for _, edge := range edges {
		a.starts[edge[end]]--
		a.neighbors[a.starts[edge[end]]] = edge[1-end]
	}
	return a
}

func (a adjacency) of(node int32) []int32 { return a.neighbors[a.starts[node]:a.starts[node+1]] }

// noNode is the node of an id that names nobody.
const noNode = -1

// newAliasGraph reads the customers. keysOf returns the server's match keys, because only the
// server knows which spellings it takes for one id.
func newAliasGraph(
	customers iter.Seq2[string, []string], keysOf func(ids []string) ([]string, error),
) (*aliasGraph, error) {
	ids, edges := readAliases(customers)
	nodes, err := assignNodes(ids, keysOf)
	if err != nil {
		return nil, err
	}

	for i, edge := range edges {
		edges[i] = [2]int32{ids[edge[0]].node, ids[edge[1]].node}
	}
	edges = slices.DeleteFunc(edges, func(edge [2]int32) bool {
		return edge[0] == noNode || edge[1] == noNode || edge[0] == edge[1]
	})
	slices.SortFunc(edges, func(a, b [2]int32) int { return slices.Compare(a[:], b[:]) })
	edges = slices.Compact(edges)

	ids = slices.DeleteFunc(ids, func(id spelledID) bool { return id.node == noNode })
	spellings := make([][2]int32, len(ids))
	for i, id := range ids {
		spellings[i] = [2]int32{id.node, int32(i)}
	}

	return &aliasGraph{
		ids:       ids,
		aliases:   newAdjacency(nodes, edges, 0),
		customers: newAdjacency(nodes, edges, 1),
		spellings: newAdjacency(nodes, spellings, 0),
		visits:    make([]int32, nodes),
	}, nil
}

// readAliases returns the distinct ids, and the indexes of each customer and alias among them.
func readAliases(customers iter.Seq2[string, []string]) (ids []spelledID, edges [][2]int32) {
	indexes := map[string]int32{}
	indexOf := func(id string) int32 {
		index, isKnown := indexes[id]
		if !isKnown {
			// An id may be a part of a long line, which it must not pin.
			id, index = strings.Clone(id), int32(len(ids))
			indexes[id] = index
			ids = append(ids, spelledID{text: id})
		}
		return index
	}

	for customer, aliases := range customers {
		from := indexOf(customer)
		for _, alias := range aliases {
			edges = append(edges, [2]int32{from, indexOf(alias)})
		}
	}
	return ids, edges
}

// assignNodes gives the ids with the same key the same node, and returns the number of nodes.
func assignNodes(ids []spelledID, keysOf func([]string) ([]string, error)) (int, error) {
	nodes := make(map[string]int32, len(ids))
	for chunk := range slices.Chunk(ids, checkcore.MaxDeletionIDs) {
		texts := make([]string, len(chunk))
		for i, id := range chunk {
			texts[i] = sendableID(id.text)
		}
		keys, err := keysOf(texts)
		if err != nil {
			return 0, err
		}

		for i, key := range keys {
			if key == texts[i] {
				key = texts[i] // most ids are their own keys, and can share their memory
			}

			node, isKnown := nodes[key]
			switch {
			case key == "":
				node = noNode
			case !isKnown:
				node = int32(len(nodes))
				nodes[key] = node
			}
			chunk[i].node = node
		}
	}
	return len(nodes), nil
}

// unreadableID is too long for an id, so the server doesn't answer for the person.
var unreadableID = strings.Repeat("?", subjectid.MaxBytes+1)

// sendableID replaces an invalid id that would fail the whole request.
func sendableID(id string) string {
	if len(id) > subjectid.MaxBytes || !utf8.ValidString(id) {
		return unreadableID
	}
	return id
}

// firstOwners returns the owners of as many of the ids as fit in a request.
func (g *aliasGraph) firstOwners(ids []spelledID) (owners []*consentv1.DataOwner) {
	room := checkcore.MaxDeletionIDs
	for _, id := range ids {
		owner := g.ownerOf(id)
		if room -= 1 + len(owner.GetAlsoKnownAs()); room < 0 {
			break
		}
		owners = append(owners, owner)
	}
	return owners
}

// ownerOf returns an id with every spelling of the person's ids. If there are too many, it returns
// an owner without a subject, which gets no answer.
func (g *aliasGraph) ownerOf(id spelledID) *consentv1.DataOwner {
	g.lastVisit++

	var others []string
	add := func(nodes ...int32) (fits bool) {
		// The lengths are checked first, so that each cookie of "guest" takes constant time.
		if len(nodes) > checkcore.MaxDeletionAliases {
			return false
		}
		for _, node := range nodes {
			if g.visits[node] == g.lastVisit {
				continue
			}
			g.visits[node] = g.lastVisit

			for _, index := range g.spellings.of(node) {
				if text := g.ids[index].text; text != id.text {
					others = append(others, sendableID(text))
				}
				if len(others) > checkcore.MaxDeletionAliases {
					return false
				}
			}
		}
		return true
	}

	customers := g.customers.of(id.node)
	fits := add(id.node) && add(g.aliases.of(id.node)...) && add(customers...)
	for i := 0; fits && i < len(customers); i++ {
		fits = add(g.aliases.of(customers[i])...)
	}
	if !fits {
		return new(consentv1.DataOwner)
	}
	return &consentv1.DataOwner{Subject: sendableID(id.text), AlsoKnownAs: others}
}
