package textfile

import (
	"bytes"
	"encoding/json"
	"slices"
	"testing"
	"unicode/utf8"
)

// FuzzMembers compares Members and ValueText with a json.Decoder.
func FuzzMembers(f *testing.F) {
	for _, seed := range []string{
		`{}`, `[ ]`, `{"a":1,"a":null}`, `[1, "x,y", [2, {"z": "]"}], true]`,
		`{ "a\"\\" : "\u00e9:\\" , "" : {"b": [1e5]} }`,
	} {
		f.Add([]byte(seed))
	}

	f.Fuzz(func(t *testing.T, text []byte) {
		text = bytes.TrimSpace(text)
		if !json.Valid(text) || !utf8.Valid(text) || (text[0] != '{' && text[0] != '[') {
			return
		}

		var got []string
		for key, value := range Members(text) {
			if text[0] == '{' {
				got = append(got, key)
			}
			got = append(got, ValueText(value))
		}
		if want := decodeMembers(t, text); !slices.Equal(got, want) {
			t.Errorf("Members(%s) = %q, want %q", text, got, want)
		}
	})
}

func decodeMembers(t *testing.T, text []byte) (members []string) {
	t.Helper()
	in := json.NewDecoder(bytes.NewReader(text))
	_, err := in.Token()
	for err == nil && in.More() {
		if text[0] == '{' {
			token, _ := in.Token() // Decode repeats an error
			key, _ := token.(string)
			members = append(members, key)
		}

		var value json.RawMessage
		err = in.Decode(&value)
		var content string
		if json.Unmarshal(value, &content) != nil {
			content = string(value)
		}
		members = append(members, content)
	}
	if err != nil {
		t.Fatal(err)
	}
	return members
}
