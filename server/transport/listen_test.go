package transport

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testnet"
)

func TestListen(t *testing.T) {
	dir := t.TempDir()
	plain := filepath.Join(dir, "file")
	if err := os.WriteFile(plain, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	live := testnet.SocketPath(t)
	defer must[net.Listener](t)(Listen(t.Context(), "unix://"+live, ListenOptions{})).Close()
	tests := []struct {
		address string
		want    error
	}{
		{"127.0.0.1:0", nil}, {"localhost:0", nil}, {"[::1]:0", nil},
		{":0", ErrNotLoopback}, {"0.0.0.0:0", ErrNotLoopback}, {"[::]:0", ErrNotLoopback},
		{"192.0.2.1:0", ErrNotLoopback},
		{"unix://" + live, errSocketInUse}, {"unix://" + plain, errSocketInUse},
	}
	for _, tt := range tests {
		l, err := Listen(t.Context(), tt.address, ListenOptions{})
		if !errors.Is(err, tt.want) || (err == nil) != (tt.want == nil) {
			t.Errorf("Listen(%q) = %v, want %v", tt.address, err, tt.want)
		}
		if l != nil {
			l.Close()
		}
	}
	nowhere := filepath.Join(dir, "no", "dir")
	for address, want := range map[string]string{
		"nonsense": "use host:port", "unix://relative": "use an absolute path",
		"127.0.0.1:999999":                    "use host:port",
		"unix://" + nowhere:                   filepath.Dir(nowhere) + " doesn't exist",
		"unix:///" + strings.Repeat("a", 107): "choose a shorter path",
	} {
		if _, err := Listen(t.Context(), address, ListenOptions{}); err == nil ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("Listen(%q) = %v, want an error containing %q", address, err, want)
		}
	}
	danger := must[net.Listener](t)(Listen(t.Context(), ":0", ListenOptions{
		AllowNonLoopback: true,
	}))
	if err := danger.Close(); err != nil {
		t.Error(err)
	}
	if info, err := os.Stat(live); err != nil || info.Mode().Perm() != 0o660 {
		t.Errorf("Stat(socket) = %+v, %v, want mode 0660", info, err)
	}
}

// TestListenReplacesAStaleSocket listens on a socket file left behind by a killed process.
func TestListenReplacesAStaleSocket(t *testing.T) {
	path := testnet.SocketPath(t)
	dead := must[*net.UnixListener](t)(net.ListenUnix("unix", &net.UnixAddr{Name: path}))
	dead.SetUnlinkOnClose(false)
	if err := dead.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(path); err != nil {
		t.Fatal(err)
	}
	l := must[net.Listener](t)(Listen(t.Context(), "unix://"+path, ListenOptions{}))
	if err := l.Close(); err != nil {
		t.Error(err)
	}
}
