package consent

// OptedOutAt returns the time of the latest opt-out that covers p, or zero. A later consent doesn't
// clear the time, so that other systems can still delete the data from before it.
func (r Record) OptedOutAt(p *Permission) (at Time) {
	var facts factSet
	facts.read(r, r.facts(), p)

	if !p.isExemptFromErasure() {
		at = facts.at(factErased)
	}
	if p.isAdvertising() {
		at = max(at, facts.at(factSuppressed), facts.marketingObjection(p))
	}
	for _, basis := range p.Bases {
		if isSubjectToOptOut(basis) {
			at = max(at, facts.mark(MarkWithdrawn), facts.mark(MarkRefused),
				facts.unliftedObjection(MarkObjectedProcessing, MarkLiftedProcessing))
		}
	}
	return at
}
