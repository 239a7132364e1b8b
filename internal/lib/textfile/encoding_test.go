package textfile

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf8"

	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

func TestDecode(t *testing.T) {
	for _, tt := range []struct{ name, file, encoding, want, wantErr string }{
		{name: "UTF-8", file: "łukasz\uFFFD", want: "łukasz\uFFFD"},
		{name: "NUL in a row", file: "id\n\x00", want: "id\n\x00"},
		{name: "mark of UTF-8", file: BOM + "ł", encoding: "cp1250", want: "ł"},
		{name: "little-endian mark", file: "\xff\xfe\x42\x01", encoding: "cp1250", want: "ł"},
		{name: "big-endian mark", file: "\xfe\xff\x01\x42", want: "ł"},
		{name: "byte order by name", file: "\x01\x42\x00a", encoding: "UTF-16BE", want: "ła"},
		{name: "Windows-1250", file: "\xb3ukasz", encoding: "Windows-1250", want: "łukasz"},
		{name: "Latin-1", file: "5 \x80", encoding: "latin1", want: "5 €"},
		{name: "name from IANA", file: "M\x81ller", encoding: "cp850", want: "Müller"},
		{name: "Shift JIS", file: "\x93\x63\x92\x86", encoding: "shift_jis", want: "田中"},
		{name: "ASCII under a code page", file: "anna", encoding: "cp1252", want: "anna"},
		{name: "GBK that is valid UTF-8", file: "\xc3\xab", encoding: "gbk", want: "毛"},
		{name: "U+FFFD after a mark", file: BOM + "\uFFFD", encoding: "cp1252", want: "\uFFFD"},
		{name: "chance pair", file: "\xc3\xa9 \xe9", encoding: "cp1252", want: "Ã© é"},

		{name: "code page", file: "id\r\na\r\n\xb3", wantErr: "line 3 isn't UTF-8"},
		{name: "CR line ends", file: "id\ra\r\x9f", wantErr: "line 3 isn't UTF-8"},
		{name: "code page after a mark", file: BOM + "id\n\xfc\n", wantErr: "line 2 isn't UTF-8"},
		{
			name: "remedy after a mark", file: BOM + "id\n\xfc\n", encoding: "cp1252",
			wantErr: "byte order mark says so: correct",
		},
		{name: "U+FFFD in UTF-16", file: "\xff\xfe\xfd\xffa\x00", want: "\uFFFDa"},
		// The readers of tables reject an id with that character.
		{name: "lone surrogate", file: "\xff\xfe\x00\xd8a\x00", want: "\uFFFDa"},
		{name: "truncated character", file: "id\n\xc5", wantErr: "line 2 isn't UTF-8"},
		{name: "UTF-16 without a mark", file: "i\x00d\x00", wantErr: "--encoding utf-16le"},
		{name: "UTF-32", file: "\xff\xfe\x00\x00i\x00\x00\x00", wantErr: "line 1 isn't UTF-16"},
		{name: "no byte order", file: "i\x00d\x00", encoding: "utf16", wantErr: "byte order mark"},
		{
			name: "byte that the code page lacks", file: "id\nH\x8fl", encoding: "cp1252",
			wantErr: "line 2 isn't cp1252",
		},
		{name: "also valid UTF-8", file: "\xcd\xb3", encoding: "cp1251", want: "Ні"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			name, err := ParseEncoding(tt.encoding)
			if err != nil {
				t.Fatal(err)
			}

			whole, split := strings.NewReader(tt.file), strings.NewReader(tt.file)
			for _, in := range []io.Reader{whole, iotest.OneByteReader(split)} {
				got, err := io.ReadAll(Decode(in, name))
				if tt.wantErr == "" && (err != nil || string(got) != tt.want) {
					t.Errorf("Decode(%q) = %q, %v, want %q", tt.file, got, err, tt.want)
				}
				invalid, isInvalid := errors.AsType[*EncodingError](err)
				isRefused := isInvalid && strings.Contains(invalid.Error(), tt.wantErr)
				if tt.wantErr != "" && !isRefused {
					t.Errorf("Decode(%q) = %q, %v, want the error %q", tt.file,
						got, err, tt.wantErr)
				}
			}
		})
	}
}

func TestDecodeStreamContinues(t *testing.T) {
	for _, name := range []string{UTF8, "windows-1252"} {
		text, err := io.ReadAll(DecodeStream(strings.NewReader("a\x81\nb"), name))
		first, second, _ := bytes.Cut(text, []byte("\n"))
		if err != nil || utf8.Valid(first) || string(second) != "b" {
			t.Errorf("DecodeStream(%s) = %q, %v, want an invalid line and then b", name, text, err)
		}
	}
}

// TestCopyKeepsEncoding writes a text in the encoding that Validate returns for its file.
func TestCopyKeepsEncoding(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		name := rapid.SampledFrom([]string{UTF16, "windows-1250", "gb18030"}).Draw(t, "encoding")
		line := rapid.StringOf(rapid.RuneFrom([]rune("ab ,\nłüŠť€"))).Draw(t, "line")
		text := "ü " + strings.Repeat(line, rapid.IntRange(1, 500).Draw(t, "lines"))

		var file bytes.Buffer
		encoder := NewEncoder(&file, name)
		if _, err := io.WriteString(encoder, text); err != nil || encoder.Close() != nil {
			t.Fatalf("failed to encode %q: %v", text, err)
		}

		found, _, err := Validate(bytes.NewReader(file.Bytes()), name)
		got, _ := io.ReadAll(Decode(&file, name))
		if err != nil || found != name || string(got) != text {
			t.Fatalf("read %q as %s with error %v, want %q as %s", got, found, err, text, name)
		}
	})
}

// FuzzDecode checks that a file without a byte order mark is either returned as it is, or refused.
func FuzzDecode(f *testing.F) {
	seeds := []string{"id\nmüller", "id\nm\xfcller", "i\x00d\x00", BOM + "\xff", "\xff\xfea"}
	for _, seed := range seeds {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		got, err := io.ReadAll(Decode(bytes.NewReader(file), UTF8))
		_, isRefused := errors.AsType[*EncodingError](err)
		if !utf8.Valid(got) || (err != nil && !isRefused) {
			t.Fatalf("Decode(%q) = %q, %v, want UTF-8 or an *EncodingError", file, got, err)
		}

		isUTF16 := len(file) > 0 && file[0] >= 0xfe
		want := bytes.TrimPrefix(file, []byte(BOM))
		if !isUTF16 && !isRefused && !bytes.Equal(got, want) {
			t.Fatalf("Decode(%q) = %q, want %q", file, got, want)
		}
	})
}
