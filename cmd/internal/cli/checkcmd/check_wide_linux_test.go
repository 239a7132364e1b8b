package checkcmd

import (
	"io"
	"strings"
	"testing"

	"github.com/creack/pty"

	"github.com/consentd/consentd/internal/test/clitest"
)

// TestDetailsOnTerminal checks that terminal output includes the times and the revision only with
// --wide.
func TestDetailsOnTerminal(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)

	for flag, wantsDetails := range map[string]bool{"": false, "--wide": true} {
		screen, terminal, err := pty.Open()
		if err != nil {
			t.Skip(err)
		}
		t.Cleanup(func() { screen.Close() })

		args := strings.Fields("check anna newsletter/email --addr " + addr + " " + flag)
		clitest.RunCommand(t.Context(), args, terminal, terminal, terminal,
			func() []string { return nil })
		terminal.Close()

		shown, _ := io.ReadAll(screen) // a closed terminal returns EIO
		text := string(shown)
		if !strings.Contains(text, "NO_CONSENT") ||
			strings.Contains(text, "CACHE FOR") != wantsDetails ||
			strings.Contains(text, "revision") != wantsDetails {
			t.Errorf("check %s = %q, want NO_CONSENT with details = %t", flag, text, wantsDetails)
		}
	}
}
