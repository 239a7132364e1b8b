package record_test

import (
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/clitest"
)

func TestReceiptNamesErasedAge(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)

	for id, age := range map[string]int{"lena": 12, "anna": 40} {
		born := time.Now().AddDate(-age, 0, 0).Format(time.DateOnly)
		clitest.Must(t, addr, "record", "set", id, "birth_date="+born)

		receipt := clitest.Must(t, addr, "record", "erase", id)
		if warns := strings.Contains(receipt, "treated as an adult"); warns != (age < 18) {
			t.Errorf("erasure receipt at age %d = %q, want \"treated as an adult\" only for "+
				"a minor", age, receipt)
		}
	}
}
