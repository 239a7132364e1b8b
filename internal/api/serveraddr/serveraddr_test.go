package serveraddr

import (
	"errors"
	"path/filepath"
	"testing"
)

func TestParse(t *testing.T) {
	relative, err := filepath.Abs("run/a.sock")
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		text, want string // empty if the address is invalid
		local      bool
	}{
		{"127.0.0.1:7433", "127.0.0.1:7433", true},
		{"[::1]:7433", "[::1]:7433", true},
		{"localhost:7433", "localhost:7433", true},
		{"dns:///localhost:7433", "localhost:7433", true},
		{"localhost.example:7433", "localhost.example:7433", false},
		{"10.0.0.1:7433", "10.0.0.1:7433", false},
		{":7433", ":7433", false},
		{"[::]:0", "[::]:0", false},
		{"unix:///run/a.sock", "unix:///run/a.sock", true},
		{"unix:/run/a.sock", "unix:///run/a.sock", true},
		{"unix://run/a.sock", "unix://" + relative, true},
		{"unix:run/a.sock", "unix://" + relative, true},
		{"", "", false},
		{"n1", "", false},
		{"n1:", "", false},
		{"n1:65536", "", false},
		{"unix://", "", false},
		{"http://n1:80", "", false},
		{"dns://8.8.8.8/n1:80", "", false},
	} {
		t.Run(tt.text, func(t *testing.T) {
			a, err := Parse(tt.text)
			if tt.want == "" {
				if !errors.Is(err, ErrInvalid) {
					t.Errorf("Parse(%q) = %v, %v, want ErrInvalid", tt.text, a, err)
				}
				return
			}
			if err != nil || a.String() != tt.want || a.IsLocal() != tt.local {
				t.Errorf("Parse(%q) = %s (local: %t), %v, want %s (local: %t)",
					tt.text, a, a.IsLocal(), err, tt.want, tt.local)
			}
		})
	}
}

func TestParseList(t *testing.T) {
	list, err := ParseList("n1:1, n2:2,n1:1")
	if err != nil || len(list) != 2 || list[1].Host != "n2" {
		t.Errorf("ParseList() with a duplicate = %v, %v, want [n1:1 n2:2]", list, err)
	}
	if list, err := ParseList("n1:1, "); err != nil || len(list) != 1 {
		t.Errorf("ParseList() with a trailing comma = %v, %v, want 1 address", list, err)
	}
	for _, text := range []string{"", ",", "n1:1,,n2:2"} {
		if list, err := ParseList(text); !errors.Is(err, ErrInvalid) {
			t.Errorf("ParseList(%q) = %v, %v, want ErrInvalid", text, list, err)
		}
	}
}
