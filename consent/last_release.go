package consent

// The rules of the last release, for as long as its replicas may be in the cluster. The next
// release deletes this file: see "Correct a rule" in CONTRIBUTING.md. Where the last release only
// lacks a step, that step is skipped if isLastRelease.

// isLastRelease reports whether the context folds by the rules of the last release.
func (c *FoldContext) isLastRelease() bool { return c.Rules == SeventhRules }

// guessedOriginal returns the time that the last release gives a submission that the record doesn't
// know, or zero. A record with no room for further hashes may have forgotten the submission, so
// that release takes it to be as old as the oldest hash.
func (r Record) guessedOriginal() Time {
	submissions := r.submissionTimes()
	if r.FoldedBy() > SeventhRules || len(submissions) < maxSubmissions {
		return 0
	}
	_, at := submissionOf(oldestFact(submissions))
	return at
}
