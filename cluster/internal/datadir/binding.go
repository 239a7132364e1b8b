package datadir

import (
	"fmt"
	"strings"

	"github.com/consentd/consentd/cluster/internal/nodeerr"
	"github.com/consentd/consentd/cluster/repair"
)

// State is a replica's progress toward membership. It only moves forward.
type State string

// Replica states, in lifecycle order.
const (
	StateNew State = "new" // not bound to a cluster
	// StateJoining is the state of a replica that is bound to a cluster and has acknowledged
	// nothing in it. It may run Raft, and its log may be empty.
	StateJoining State = "joining"
	// StateMember is the state of a replica that has voted or acknowledged a log entry. If it loses
	// its log, its node id can't be reused.
	StateMember State = "member"
)

// Binding records the cluster that a replica is bound to. It is stored in the file FORMAT.
type Binding struct {
	State     State
	ClusterID string // empty in StateNew
	Founder   string // in StateJoining, the replica that is bootstrapping the cluster
}

// RefuseOther returns the consent.ErrMembership for an attempt to bind to a second cluster.
func (b Binding) RefuseOther(id string) error {
	if b.Founder != "" {
		return nodeerr.Refuse("%s is already joining cluster %s, which %s is bootstrapping: if "+
			"that replica is gone, restart %s with an empty data directory",
			id, b.ClusterID, b.Founder, id)
	}
	return nodeerr.Refuse("%s belongs to cluster %s. %s. Otherwise, to move the replica, remove "+
		"it from that cluster, and stop it. %s", id, b.ClusterID, repair.OtherCluster("ADDR"),
		repair.MergeFirst(repair.Merge(repair.AnyDirectory)))
}

// encode returns the lines of FORMAT that hold the binding.
func (b Binding) encode() string {
	text := fmt.Sprintf("state: %s\n", b.State)
	if b.ClusterID != "" {
		text += fmt.Sprintf("cluster: %s\n", b.ClusterID)
	}
	if b.Founder != "" {
		text += fmt.Sprintf("founder: %s\n", b.Founder)
	}
	return text
}

// parseBinding is the inverse of encode. ok is false for invalid input.
func parseBinding(lines string) (b Binding, ok bool) {
	values := map[string]string{}
	for line := range strings.Lines(lines) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
		values[name] = value
	}
	b = Binding{
		State:     State(values["state"]),
		ClusterID: values["cluster"],
		Founder:   values["founder"],
	}
	if b.encode() != lines {
		return b, false
	}

	// Every state except StateNew requires a cluster id.
	switch b.State {
	case StateNew:
		return b, b.ClusterID == ""
	case StateJoining, StateMember:
		return b, b.ClusterID != ""
	default:
		return b, false
	}
}

// Binding returns the current binding, which is durable.
func (d *Dir) Binding() Binding {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.bound
}

// Bind durably binds a new replica to a cluster. founder is set if the cluster isn't bootstrapped
// yet. Bind is idempotent, and returns consent.ErrMembership if the replica already has a different
// binding.
func (d *Dir) Bind(clusterID, founder string) error {
	d.mu.Lock()
	defer d.mu.Unlock()

	wanted := Binding{State: StateJoining, ClusterID: clusterID, Founder: founder}
	switch {
	case d.bound.State == StateNew:
		return d.setBinding(wanted)
	case d.bound == wanted:
		// Accept duplicates: the bootstrapping replica retries until all replicas have agreed.
		return nil
	default:
		return d.bound.RefuseOther(d.nodeID)
	}
}

// BecomeMember persists StateMember. It must be called before this replica votes or acknowledges a
// log entry.
func (d *Dir) BecomeMember() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.bound.State == StateMember {
		return nil
	}
	return d.setBinding(Binding{State: StateMember, ClusterID: d.bound.ClusterID})
}

// setBinding writes a binding durably before it takes effect. After a failure it returns the same
// error forever: the state on disk is unknown, and a later successful sync would prove nothing.
// The caller holds d.mu.
func (d *Dir) setBinding(to Binding) error {
	if d.saveErr != nil {
		return d.saveErr
	}
	if err := d.save(format, to); err != nil {
		d.saveErr = err
		return err
	}

	d.bound = to
	return nil
}
