package yamldoc

import (
	"fmt"
	"strings"
	"testing"
)

// TestRead checks that Read accepts valid documents and reports the error position for invalid
// ones.
func TestRead(t *testing.T) {
	for _, tt := range []struct{ name, text, want string }{
		{"a mapping", "a: 1\n", "root on line 1"},
		{"a byte-order mark", "\ufeffa: 1\n", "root on line 1"},
		{"UTF-16", "\xff\xfea\x00:\x00 \x001\x00", "root on line 1"},
		{"one document between markers", "---\na: 1\n...\n", "root on line 2"},
		{"nothing", "", "no root"},
		{"a comment", "# soon\n", "no root"},
		{"two documents", "a: 1\n---\nb: 1\n", "line 2: a second document"},
		{"another encoding", "a: 1\r\nb: \xfc\n", "line 2: the document isn't UTF-8"},
		{"an open brace", "a: {b: 1\nc: 1\n", "line 2: invalid YAML"},
		{"an open quote", "a: 1\nb: \"c\n", "invalid YAML"},
		{"a tab", "a:\n\tb: 1\n", "line 2: invalid YAML near this line: tab used"},
		{"a tab among spaces", "a:\n  b: 1\n \tc: 1\n", "line 3: invalid YAML near this line: tab"},
		{"a valid tab", "a: |\n  b\n  \tc\nd: 1\ne: 1\nf: [\n",
			"line 7: invalid YAML near this line: did"},
		{"depth", strings.Repeat("[", 10_001), "line 1: invalid YAML near this line: exceeded"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			root, fault := Read([]byte(tt.text))
			got := "no root"
			switch {
			case fault != nil:
				got = fmt.Sprintf("line %d: %s", fault.Line, fault.Message)
			case root != nil:
				got = fmt.Sprintf("root on line %d", root.Line)
			}
			if !strings.Contains(got, tt.want) {
				t.Errorf("Read() = %q, want it to contain %q", got, tt.want)
			}
		})
	}
}

func TestPairs(t *testing.T) {
	root, fault := Read([]byte("a: 1\nb: 2\n? [c]\n: 3\na: 4\n"))
	if fault != nil {
		t.Fatal(fault)
	}
	pairs, ok := Pairs(root)
	var got []string
	for _, p := range pairs {
		got = append(got, p.Key.Value+p.Value.Value+" "+p.Mistake)
	}
	want := "a1 |b2 |3 invalid key: use a string|" +
		`a4 the key "a" is already on line 1: remove the duplicate`
	if text := strings.Join(got, "|"); !ok || text != want {
		t.Errorf("Pairs() = %s, want %s", text, want)
	}
	if _, ok := Pairs(pairs[0].Value); ok {
		t.Error("Pairs(scalar) ok = true, want false")
	}
}

// FuzzRead checks that no input crashes the process, and that error positions are within the input.
func FuzzRead(f *testing.F) {
	f.Add([]byte("a: {b: [1, x]}\n---\n"))
	f.Add([]byte("a:\r\n\tb: &c \"d\u2028\"\n*c : e"))
	f.Fuzz(func(t *testing.T, text []byte) {
		root, fault := Read(text)
		if fault == nil {
			if root != nil {
				Pairs(root)
			}
			return
		}
		if root != nil || fault.Line < 1 || fault.Line > LineOf(text, len(text)) ||
			fault.Column < 1 || fault.Message == "" {
			t.Errorf("Read() error = %+v, want a message and a position within the input's "+
				"%d lines", fault, LineOf(text, len(text)))
		}
	})
}
