package recordcmd

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
)

// runOnTerminal runs a command whose standard input and error are a terminal. The result's Stderr
// is everything that the terminal has shown.
func runOnTerminal(t *testing.T, addr, typed string, args ...string) clitest.Result {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Skip(err)
	}
	defer master.Close()
	if err := unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	terminal, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := master.WriteString(typed); err != nil {
		t.Fatal(err)
	}

	shown := make(chan []byte)
	go func() {
		text, _ := io.ReadAll(master) // fails with EIO once the terminal is closed
		shown <- text
	}()
	code := clitest.RunCommand(t.Context(), args, terminal, io.Discard, terminal,
		func() []string { return clitest.SettingsFor(t, addr) })
	terminal.Close()
	return clitest.Result{Code: code, Stderr: string(<-shown)}
}

func TestRetractFilePrompt(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	s.write(grantOf("anna"), grantOf("ben"))
	s.write(withdrawalOf("anna"), withdrawalOf("carla"))
	clitest.Must(t, s.addr, "record", "erase", "dora")
	ids := []string{"anna", "ben", "carla", "dora"}
	args := s.retractArgs(s.list("WITHDRAWN ERASED", ids...) + s.list("GRANTED", "ben"))

	wantResult(t, runOnTerminal(t, s.addr, "no\n", args...), cli.ExitFailed,
		"Retract 4 events of 4 ids, including 2 opt-outs and 1 erasure? Ids that become "+
			"allowed: 1, denied: 1. Type yes", "not confirmed")
	s.wantRetractions(0, ids...)

	// Checks reject this id, so its answers can't be compared.
	s.write(withdrawalOf("null"))
	wantResult(t, runOnTerminal(t, s.addr, "no\n", s.retractArgs(s.list("", "null"))...),
		cli.ExitFailed, "allowed: at least 0, denied: at least 0.")

	wantResult(t, runOnTerminal(t, s.addr, "yes\n", args...), cli.ExitDone)
	s.wantRetractions(4, ids...)
}

// TestProgressOfManyIDs uses a slow server, because a fast command shows no progress.
func TestProgressOfManyIDs(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	s := newBulkShop(t)
	ids := numberedIDs(concurrentCalls + 1)
	for range 10 { // an id with ten events fills a batch
		s.writeEach(ids, grantOf)
	}
	slow := s.proxy(func(context.Context, any) error {
		time.Sleep(250 * time.Millisecond) // longer than the interval of cli.Progress
		return nil
	})

	list := clitest.WriteFile(t, "ids.txt", strings.Join(ids, "\n"))
	wantResult(t, runOnTerminal(t, slow, "", "subject", "history", "--ids", list), cli.ExitDone,
		"listing, ", " %")
	wantResult(t, runOnTerminal(t, slow, "", s.retractArgs(s.list("", ids...), "--yes")...),
		cli.ExitDone, "reading histories, ", "comparing answers, ", "retracting, ")
}
