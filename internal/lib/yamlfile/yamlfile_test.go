package yamlfile

import (
	"io"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"
	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/lib/yamldoc"
	"github.com/consentd/consentd/internal/test/testrapid"
)

func inUTF16(text string) string {
	var file strings.Builder
	encoder := textfile.NewEncoder(&file, textfile.UTF16)
	io.WriteString(encoder, text)
	encoder.Close()
	return file.String()
}

func TestRead(t *testing.T) {
	largest := strings.Repeat("#", MaxBytes)
	for _, tt := range []struct{ name, file, want, wantErr string }{
		{name: "UTF-16", file: inUTF16("ä: True\r\n"), want: "ä: true\r\n"},
		{name: "mark of UTF-8", file: "\ufeffa: TRUE", want: "\ufeffa: true"},
		{name: "invalid YAML", file: "a: [True", want: "a: [True"},
		{name: "largest in UTF-16", file: inUTF16(largest), want: largest},
		{name: "too large", file: largest + "#", wantErr: "1 MiB"},
		{name: "code page", file: "a: 1\n# f\xfcr", wantErr: "line 2 isn't UTF-8"},
	} {
		got, err := Read(strings.NewReader(tt.file))
		failsAsWanted := (err == nil) == (tt.wantErr == "") &&
			(err == nil || strings.Contains(err.Error(), tt.wantErr))
		if string(got) != tt.want || !failsAsWanted {
			t.Errorf("Read(%s) = %.40q, %v, want %.40q, %q", tt.name, got, err, tt.want, tt.wantErr)
		}
	}
}

// TestOnlyBooleansChange builds documents in which each @ is a boolean value.
func TestOnlyBooleansChange(t *testing.T) {
	items := []string{
		"- @", "- {größe😀: @, b: [@, 'True', @]} # True", "- True: @", "- True story",
		`- "False"`, "- |\n  True", "- a:\n    @", "- [\t@,\n  @]", "- tRUE", "# FALSE",
	}
	testrapid.Check(t, func(t *rapid.T) {
		lines := rapid.SliceOfN(rapid.SampledFrom(items), 1, 8).Draw(t, "lines")
		end := rapid.SampledFrom([]string{"\n", "\r\n", "\r", "\u2028"}).Draw(t, "line end")
		start := rapid.SampledFrom([]string{"", textfile.BOM, "---\n"}).Draw(t, "start")
		value := rapid.SampledFrom([]string{"True", "TRUE", "False", "FALSE"}).Draw(t, "value")
		form := strings.ReplaceAll(start+strings.Join(lines, "\n"), "\n", end)

		got := LowerBooleans(strings.ReplaceAll(form, "@", value))
		if want := strings.ReplaceAll(form, "@", strings.ToLower(value)); got != want {
			t.Fatalf("LowerBooleans() = %q, want %q", got, want)
		}
	})
}

// FuzzLowerBooleans checks that the conversion never changes the meaning of a document.
func FuzzLowerBooleans(f *testing.F) {
	for _, seed := range []string{"a: True", "[&x True, *x]", "- !!bool TRUE\n- 'True'", "? True"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, document string) {
		before, _ := yamldoc.Read([]byte(document))
		after, _ := yamldoc.Read([]byte(LowerBooleans(document)))
		if diff := cmp.Diff(valuesOf(before), valuesOf(after)); diff != "" {
			t.Errorf("LowerBooleans(%q) changed the values (-before +after):\n%s", document, diff)
		}
	})
}

// valuesOf lists the tags and values at and below n, with booleans in lowercase.
func valuesOf(n *yaml.Node) (values []string) {
	if n == nil {
		return nil
	}

	values = []string{n.ShortTag(), n.Value}
	if n.ShortTag() == "!!bool" {
		values[1] = strings.ToLower(n.Value)
	}
	for _, child := range n.Content {
		values = append(values, valuesOf(child)...)
	}
	return values
}
