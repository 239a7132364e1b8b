package ask

import (
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/consentd/consentd/internal/test/clitest"
)

// TestDetailsOnTerminal checks that only --wide adds the times and the revision for a reader.
func TestDetailsOnTerminal(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)

	for flag, wantsDetails := range map[string]bool{"": false, "--wide": true} {
		screen, terminal := openTerminal(t)
		args := strings.Fields("check anna newsletter/email --addr " + addr + " " + flag)
		clitest.RunCommand(t.Context(), args, terminal, terminal, terminal,
			func() []string { return nil })
		terminal.Close()

		shown, _ := io.ReadAll(screen) // a closed terminal ends with EIO
		text := string(shown)
		if !strings.Contains(text, "NO_CONSENT") ||
			strings.Contains(text, "CACHE FOR") != wantsDetails ||
			strings.Contains(text, "revision") != wantsDetails {
			t.Errorf("check %s:\n%s", flag, text)
		}
	}
}

// openTerminal returns both ends of a pseudoterminal.
func openTerminal(t *testing.T) (screen, terminal *os.File) {
	t.Helper()
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { screen.Close() })

	number, err := unix.IoctlGetInt(int(screen.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.IoctlSetPointerInt(int(screen.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	terminal, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	return screen, terminal
}
