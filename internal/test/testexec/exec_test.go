//go:build unix

package testexec

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"testing"
	"time"
)

// roleEnv makes this test binary act as a test, as its script, or as the script's server.
const roleEnv = "TESTEXEC_ROLE"

func TestMain(m *testing.M) {
	switch os.Getenv(roleEnv) {
	case "test":
		withRole(Command(os.Args[0]), "script").Start()
		io.Copy(io.Discard, os.Stdin)
		panic("deliberate")
	case "script":
		withRole(exec.Command(os.Args[0]), "server").Run()
	case "server":
		signal.Ignore(syscall.SIGHUP, syscall.SIGTERM)
		fmt.Println(os.Getpid())
		time.Sleep(10 * time.Minute)
	default:
		m.Run()
	}
}

func withRole(cmd *exec.Cmd, role string) *exec.Cmd {
	cmd.Env = append(os.Environ(), roleEnv+"="+role)
	cmd.Stdout = os.Stdout
	return cmd
}

func TestServersEndWithTestBinary(t *testing.T) {
	if _, err := os.Stat("/bin/sh"); err != nil {
		t.Skip(err)
	}

	for name, tt := range map[string]struct{ panics, stopsServer bool }{
		"panic":                      {panics: true},
		"kill":                       {},
		"kill with a stopped server": {stopsServer: true},
	} {
		t.Run(name, func(t *testing.T) {
			test, input, output := startTestBinary(t)
			var server int
			if _, err := fmt.Fscanln(output, &server); err != nil {
				t.Fatalf("reading the server's process id: %v", err)
			}

			if tt.stopsServer {
				syscall.Kill(server, syscall.SIGSTOP)
			}
			if tt.panics {
				input.Close()
			} else {
				test.Kill()
			}

			// The output ends when all three processes have ended.
			if _, err := io.ReadAll(output); err != nil {
				t.Errorf("ReadAll(server's output) = %v, want the server to end", err)
				syscall.Kill(server, syscall.SIGKILL)
			}
		})
	}
}

func startTestBinary(t *testing.T) (test *os.Process, input io.Closer, output io.Reader) {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	t.Cleanup(func() { r.Close() })
	r.SetReadDeadline(time.Now().Add(time.Minute))

	cmd := withRole(CommandContext(t.Context(), os.Args[0]), "test")
	cmd.Stdout = w
	if input, err = cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })
	return cmd.Process, input, bufio.NewReader(r)
}
