package cluster

// chaosBug is a deliberate bug, with the faults that expose it. Its edits change the product's code
// in a copy, where deliberate reports whether a bug is enabled.
type chaosBug struct {
	name   string
	faults []string
	edits  []chaosEdit
}

// chaosEdit replaces a text that occurs once in a file. In the new text, $0 stands for the old one.
type chaosEdit struct{ file, old, new string }

// chaosBugs has to be mended when a text that it replaces changes.
var chaosBugs = []chaosBug{
	{
		"skip the sync of the log", []string{"power loss of all"}, []chaosEdit{{
			"cluster/internal/raftlog/store.go", "b.Commit(pebble.Sync)",
			`b.Commit(&pebble.WriteOptions{Sync: !deliberate("skip the sync of the log")})`,
		}},
	},
	{
		"acknowledge before commit", []string{"leader can't send", "leader cut off by a coup"},
		[]chaosEdit{{"cluster/write.go", "		case r.local != nil:\n", `
		case r.local != nil && deliberate("acknowledge before commit") && command.Write != nil:
			result, err = n.acknowledgeEarly(ctx, command)
$0`}, {"cluster/write.go", "// checkSpace returns", `
var early = make(chan struct{}, 1) // full from stamping an entry until Raft has it

// acknowledgeEarly proposes a command, and returns success as soon as the leader alone has started
// to write it.
func (n *Node) acknowledgeEarly(ctx context.Context, command store.Command) (store.Result, error) {
	early <- struct{}{}
	n.clock.waitForClock()
	at, err := n.clock.next()
	if err != nil {
		<-early
		return store.Result{}, notWritten(err)
	}
	future := n.raft.Apply(at.encode([][]byte{store.EncodeCommand(command)}), 0)
	<-early
	for ; future.Index() == 0 && ctx.Err() == nil; <-time.After(time.Millisecond) {
	}
	if future.Index() == 0 {
		return store.Result{}, outcomeUnknown(ctx.Err())
	}
	return store.Result{
		Revision: consent.Revision{Epoch: n.store.Head().Revision.Epoch, Index: future.Index()},
		Stamp:    at.Now,
		Effects:  []consent.Effect{consent.Applied},
	}, nil
}

$0`}},
	},
	{
		"call lost leadership not written",
		[]string{"leader can't hear", "leader cut off by a coup"}, []chaosEdit{{
			"cluster/batch.go", "		return nil, notWritten(ErrNotLeading)\n", `$0
	case deliberate("call lost leadership not written"):
		return nil, notWritten(err)
`,
		}},
	},
	{
		"read under the lease", []string{"leader cut off by a coup"}, []chaosEdit{{
			"cluster/freshness.go", "	if err := confirmTerm(\n", `
	if deliberate("read under the lease") {
		return n.raft.CommitIndex(), nil
	}
$0`,
		}},
	},
	{
		"trust VerifyLeader", []string{"leader cut off by a coup"}, []chaosEdit{{
			"cluster/freshness.go", "	if err := confirmTerm(\n", `
	if deliberate("trust VerifyLeader") {
		return n.raft.CommitIndex(), n.raft.VerifyLeader().Error()
	}
$0`,
		}},
	},
	{
		"join a round that has begun", []string{"slow links"}, []chaosEdit{
			{"cluster/freshness.go", "	r := l.rounds.Begin()\n", `
	var r *answers.Round
	if !deliberate("join a round that has begun") {
		r = l.rounds.Begin()
	}
`},
			{"cluster/freshness.go", "	if err == nil {\n		// The bound is", `
	if deliberate("join a round that has begun") {
		r = l.rounds.Begin()
	}
$0`},
		},
	},
	{
		"stamp freshness when it was answered", []string{"slow links"}, []chaosEdit{{
			"cluster/freshness.go", "	if err == nil {\n		// The bound is", `
	if deliberate("stamp freshness when it was answered") {
		began = l.replica.now()
	}
$0`,
		}},
	},
	{
		"answer before the first proof",
		[]string{"power loss of a follower", "learner away past the log"}, []chaosEdit{{
			"cluster/reads.go", "	p := n.freshness.proof.Load()\n	if p == nil {\n", `
	p := n.freshness.proof.Load()
	if p == nil && deliberate("answer before the first proof") {
		p = &freshnessProof{asOf: n.options.Now()}
	}
	if p == nil {
`,
		}},
	},
	{
		"forget the staleness bound", []string{"follower cut off"}, []chaosEdit{{
			"cluster/reads.go", "	head := n.store.Head()\n	if at := c.AtLeast", `
	if deliberate("forget the staleness bound") {
		return consent.View{
			Head: n.store.Head(), FreshAsOf: p.asOf, Bound: 1000 * n.stalenessBound(),
		}, nil
	}
$0`,
		}},
	},
	{
		"lead before the term start is applied",
		[]string{"commits untold", "kill of the leader", "slow disks"}, []chaosEdit{{
			"cluster/leader.go", "	starting, begun := context.WithCancel(ctx)\n", `
	if deliberate("lead before the term start is applied") {
		if term, err := t.replica.(*Node).term(); err == nil {
			started <- termStart{notification, term, nil}
		}
	}
$0`,
		}},
	},
	{
		"skip an entry", []string{"snapshots"}, []chaosEdit{{
			"cluster/fsm.go", "	results, err := f.store.Apply(l.Index, l.Data)\n", `
	if deliberate("skip an entry") && l.Index%64 == uint64(deliberateClock().UnixNano()%64) {
		f.store.Advance(l.Index)
		return nil
	}
$0`,
		}},
	},
	{
		"apply again what is applied",
		[]string{"learner away past the log", "power loss of a follower"}, []chaosEdit{{
			"store/apply.go", "if index <= s.applied.get() {\n		return nil, nil",
			`if index <= s.applied.get() && !deliberate("apply again what is applied") {
		return nil, nil`,
		}},
	},
	{
		"read the clock while applying", []string{"snapshots"}, []chaosEdit{{
			"store/apply.go", "	if at.Stamp > consent.MaxTime {\n", `
	if deliberate("read the clock while applying") {
		at.Stamp = max(consent.TimeOf(deliberateClock()), st.meta.stamp+1)
	}
$0`,
		}},
	},
	{
		"forget request ids", []string{"leader can't send", "leader can't hear"}, []chaosEdit{{
			"store/request.go", "	if i, here := e.outcomeAt[id]; here {\n", `
	if deliberate("forget request ids") {
		return first, false, nil
	}
$0`,
		}},
	},
	{
		"repeat with a new request id", []string{"leader can't send", "leader can't hear"},
		[]chaosEdit{{
			"cluster/write.go", "		if lost {\n			uncertain = err\n", `
		if lost && deliberate("repeat with a new request id") && command.Write != nil {
			command.Write.RequestID[15]++
			encoded = nil
		}
$0`,
		}},
	},

	{
		"count records of moments to come", []string{"stream messages slow"}, []chaosEdit{{
			"cache/snapshot.go", "	return e.matches(k, at.Epoch) && e.position() <= at.Index &&\n", `
	if e.matches(k, at.Epoch) && deliberate("count records of moments to come") {
		return e.position() >= s.invalidations.minPosition(e.bucket())
	}
$0`,
		}},
	},
	{
		"forget the floors", []string{"fills slow"}, []chaosEdit{{
			"cache/snapshot.go", "	return e.matches(k, at.Epoch) && e.position() <= at.Index &&\n", `
	if e.matches(k, at.Epoch) && deliberate("forget the floors") {
		return e.position() <= at.Index
	}
$0`,
		}},
	},
	{
		"raise the floors late", []string{"fills slow"}, []chaosEdit{{
			"cache/snapshot.go",
			"	for _, bucket := range buckets {\n		was.invalidations.last[bucket].Store(position)\n	}\n", `
	invalidate := func() {
		$0
	}
	if deliberate("raise the floors late") {
		defer func() {
			deliberatePause()
			invalidate()
		}()
	} else {
		invalidate()
	}
`,
		}},
	},
	{
		"keep the floors over a gap", []string{"near caches cut off"}, []chaosEdit{{
			"cache/snapshot.go",
			"	c.publish(&snapshot{view: view, invalidations: newInvalidations(at, c.buckets)})\n", `
	if deliberate("keep the floors over a gap") && at.Epoch == was.revision().Epoch {
		c.publish(&snapshot{view: view, invalidations: was.invalidations})
		return
	}
$0`,
		}},
	},
	{
		"let policies take effect early", []string{"fills slow"}, []chaosEdit{{
			"cache/snapshot.go", "	view := was.view\n	view.Head = &head\n", `$0
	if deliberate("let policies take effect early") && len(tenants) > 0 {
		early := head
		early.Revision = was.revision()
		c.publish(&snapshot{
			view:          consent.View{Head: &early, FreshAsOf: view.FreshAsOf, Bound: view.Bound},
			invalidations: was.invalidations,
		})
		deliberatePause()
	}
`,
		}},
	},
	{
		"take messages out of turn", []string{"stream messages lost"}, []chaosEdit{{
			"client/internal/nearcache/apply_changes.go", "m.GetSequence() != r.sequence {",
			`m.GetSequence() != r.sequence && !deliberate("take messages out of turn") {`,
		}},
	},
	{
		"forget the age of a proof", []string{"follower cut off", "slow links"}, []chaosEdit{{
			"client/internal/nearcache/apply_changes.go", "	r.provenAt = asOf\n", `$0
	if deliberate("forget the age of a proof") {
		r.provenAt = ping.sentAt
	}
`,
		}},
	},
	{
		"answer without a round", []string{"stream messages slow"}, []chaosEdit{{
			"client/internal/nearcache/cache.go", "if unproven || c.Full {",
			`if unproven || c.Full && !deliberate("answer without a round") {`,
		}},
	},
	{
		"date a record by what was asked for", []string{"stream messages slow"}, []chaosEdit{{
			"client/internal/nearcache/fill.go", "	}\n	return f, nil\n}\n", `
	}

	if deliberate("date a record by what was asked for") {
		f.Revision = w.AtLeast
	}
	return f, nil
}
`,
		}},
	},
	{
		"forget the staleness bound of near caches", []string{"near caches cut off"}, []chaosEdit{{
			"client/internal/nearcache/watcher.go",
			"	return min(cmp.Or(b.own, clusterBound), clusterBound)\n", `
	if deliberate("forget the staleness bound of near caches") {
		return time.Hour
	}
$0`,
		}},
	},
	{
		"forget changes", []string{"fills slow"}, []chaosEdit{{
			"store/changes.go", "	c.pending = append(c.pending, recordChange{", `
	if deliberate("forget changes") && index%4 == 0 {
		return
	}
$0`,
		}},
	},
	{
		"take a fill's position late", []string{"fills slow"}, []chaosEdit{{
			"store/changes.go", "	return consent.FillResult{Revision: at, Bucket: key.Bucket(), Record: ", `
	if deliberate("take a fill's position late") {
		deliberatePause()
		at = st.head.Load().Revision
	}
$0`,
		}},
	},
	{
		"pong before its changes", []string{"stream messages doubled"}, []chaosEdit{
			{"server/watch.go", "		case <-more:\n", `$0
			if deliberate("pong before its changes") {
				deliberatePause()
			}
`},
			{"server/watch.go", "if err := r.sendUpTo(p.view.Revision); err != nil {", `
		if deliberate("pong before its changes") {
		} else $0`},
		},
	},
	{
		"answer from the front without judging", []string{"fills slow"}, []chaosEdit{{
			"cache/read.go", "\"L1 table read\")\n", `$0
		if e.first != nil && deliberate("answer from the front without judging") {
			return s, e
		}
`,
		}},
	},
}
