package client

import (
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/checkcore"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

var errNoDeletions = apierrors.WithText(consent.ErrUpgrade,
	"the server is too old to say which data to delete: upgrade the replicas and sidecars")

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
// doubt, it keeps the data. It sees every acknowledged write, and never uses the near cache.
//
// customers yields ids with their aliases, such as cookies, and may repeat an id. It is read into
// memory first. Each distinct id and alias then gets one Deletion, in order of appearance. A
// customer is decided with their aliases, and an alias with its customers and their other aliases.
// Empty ids and placeholders such as "undefined" are skipped, because they would connect strangers.
//
// Requests are retried as in CheckSegment. An error ends the sequence, and comes with the zero
// Deletion. It is consent.ErrUpgrade if a replica or sidecar is too old for this call.
func (c *Client) CheckDeletion(
	ctx context.Context, q DeletionQuestion, customers iter.Seq2[string, []string],
) iter.Seq2[Deletion, error] {
	return func(yield func(Deletion, error) bool) {
		graph := newAliasGraph(customers)
		request := &consentv1.CheckDeletionRequest{
			Tenant: c.requestTenant, Permission: q.Permission, DeleteExpired: q.DeleteExpired,
		}

		for rest := graph.ids; len(rest) > 0; rest = rest[len(request.Owners):] {
			request.Owners = graph.firstOwners(rest)
			deletions, err := c.askDeletions(ctx, request)
			if err != nil {
				yield(Deletion{}, err)
				return
			}

			for i, d := range deletions {
				deletion := Deletion{
					Subject: rest[i].text, All: d.GetAll(), Reason: consent.Reason(d.GetReason()),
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

// askDeletions returns one deletion for each owner of a request.
func (c *Client) askDeletions(
	ctx context.Context, r *consentv1.CheckDeletionRequest,
) ([]*consentv1.Deletion, error) {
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
	case isAny(err, ErrUnimplemented):
		return nil, asError(errNoDeletions)
	case err != nil:
		return nil, err
	case len(response.GetDeletions()) != len(r.GetOwners()):
		return nil, asError(errMismatch)
	}
	return response.GetDeletions(), nil
}

// aliasGraph connects customers with their aliases. It has one node for all spellings of an id, so
// that a restricted cookie of anna@example.com also keeps the data of Anna@example.com.
type aliasGraph struct {
	ids   []spelledID // in order of appearance
	nodes []aliasNode

	aliases, customers adjacency

	// lastVisit numbers the searches for a person's ids, so that no search has to reset the nodes.
	lastVisit int32
}

// spelledID is a distinct spelling of an id.
type spelledID struct {
	text string
	node int32
}

type aliasNode struct {
	id        int32 // the index of the first spelling
	visit     int32 // the last search that found the node
	isInvalid bool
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

func newAliasGraph(customers iter.Seq2[string, []string]) *aliasGraph {
	b := aliasGraphBuilder{bySpelling: map[string]int32{}, byOtherKey: map[string]int32{}}
	var edges [][2]int32
	for customer, aliases := range customers {
		from := b.nodeOf(customer)
		for _, alias := range aliases {
			if to := b.nodeOf(alias); from != noNode && to != noNode && to != from {
				edges = append(edges, [2]int32{from, to})
			}
		}
	}

	slices.SortFunc(edges, func(a, b [2]int32) int { return slices.Compare(a[:], b[:]) })
	edges = slices.Compact(edges)
	return &aliasGraph{
		ids:       b.ids,
		nodes:     b.nodes,
		aliases:   newAdjacency(len(b.nodes), edges, 0),
		customers: newAdjacency(len(b.nodes), edges, 1),
	}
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

// ownerOf returns an id with the person's other ids. If one is invalid, or there are too many, it
// returns an owner without a subject, which gets no answer.
func (g *aliasGraph) ownerOf(id spelledID) *consentv1.DataOwner {
	g.lastVisit++
	own := &g.nodes[id.node]
	own.visit = g.lastVisit

	var others []string
	add := func(nodes []int32) (isUsable bool) {
		if len(nodes) > checkcore.MaxDeletionAliases {
			return false
		}
		for _, index := range nodes {
			node := &g.nodes[index]
			if node.isInvalid {
				return false
			}
			if node.visit != g.lastVisit {
				node.visit = g.lastVisit
				others = append(others, g.ids[node.id].text)
			}
		}
		return len(others) <= checkcore.MaxDeletionAliases
	}

	customers := g.customers.of(id.node)
	isUsable := !own.isInvalid && add(g.aliases.of(id.node)) && add(customers)
	for i := 0; isUsable && i < len(customers); i++ {
		isUsable = add(g.aliases.of(customers[i]))
	}
	if !isUsable {
		return new(consentv1.DataOwner)
	}
	return &consentv1.DataOwner{Subject: id.text, AlsoKnownAs: others}
}

// noNode is the node of a missing id.
const noNode = -1

// aliasGraphBuilder collects the ids and nodes of an aliasGraph.
type aliasGraphBuilder struct {
	ids        []spelledID
	nodes      []aliasNode
	bySpelling map[string]int32
	byOtherKey map[string]int32 // by canonical form, for the ids that were spelled differently
}

// nodeOf returns the node of an id, which it adds if necessary.
func (b *aliasGraphBuilder) nodeOf(id string) int32 {
	if node, isKnown := b.bySpelling[id]; isKnown {
		return node
	}

	key, fault := subjectid.Checkable(id, false)
	if fault != "" && checkcore.IsNobody(id) {
		return noNode
	}

	// An id may be a part of a long line, which it must not pin.
	id = strings.Clone(id)
	if key = subjectid.Restored(key); fault != "" || key == id {
		key = id
	}

	node, isKnown := b.bySpelling[key]
	if !isKnown {
		node, isKnown = b.byOtherKey[key]
	}
	if !isKnown {
		node = int32(len(b.nodes))
		b.nodes = append(b.nodes, aliasNode{id: int32(len(b.ids)), isInvalid: fault != ""})
	}
	if key != id {
		b.byOtherKey[strings.Clone(key)] = node
	}

	b.bySpelling[id] = node
	b.ids = append(b.ids, spelledID{text: id, node: node})
	return node
}
