package rpcerror

import (
	"errors"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
)

func TestWriteErrorMentionsQuorum(t *testing.T) {
	private := errors.New("anna@example.com")
	for reason, outcome := range map[string]error{
		"NOT_WRITTEN": consent.ErrNotWritten, "OUTCOME_UNKNOWN": consent.ErrOutcomeUnknown,
	} {
		s := Status(errors.Join(outcome, consent.ErrNoLeader, private))
		if Reason(s) != reason || !strings.Contains(s.Message(), "quorum") ||
			strings.Contains(s.Message(), "anna") {
			t.Errorf("Status = %s %q, want %s with the cause and no id",
				Reason(s), s.Message(), reason)
		}

		if got := Status(errors.Join(outcome, private)).Message(); got != outcome.Error() {
			t.Errorf("Status().Message() without ErrNoLeader = %q, want %q", got, outcome)
		}
	}
}
