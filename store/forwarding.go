package store

import "github.com/consentd/consentd/consent"

// These methods forward the calls of cost.go and summary.go.

func (txn *entryTxn) write(write *WriteCommand) ([]consent.Effect, error) {
	return writeEvents(txn, write)
}

func (txn *entryTxn) applyImport(command *ImportCommand) { applyImport(txn, command) }

func (txn *entryTxn) mergeLinkedRecords() { mergeLinkedRecords(txn) }

func (txn *entryTxn) recordings(write pendingWrite, position int) []recording {
	return write.recordings(position, txn.now)
}

// recordAgain returns 0, because the subject counts the change itself.
func (txn *entryTxn) recordAgain(s *pendingSubject, stored *storedEvent, more ...recording) int {
	s.recordAgain(stored, more...)
	return 0
}
