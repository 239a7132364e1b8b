package textfile

import "io"

// Windows is the name of Windows-1252.
const Windows = "windows-1252"

// DetectEncoding returns the stated encoding, unless the file isn't plain text.
func DetectEncoding(in io.Reader, stated string) (encoding string, hasBOM bool, err error) {
	start, err := io.ReadAll(in)
	if err != nil {
		return "", false, err
	}
	return stated, false, CheckSignature(start)
}
