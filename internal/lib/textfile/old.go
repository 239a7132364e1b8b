package textfile

import "io"

// DetectEncoding returns the stated encoding, unless the file isn't plain text.
func DetectEncoding(in io.Reader, stated string) (encoding string, hasBOM bool, err error) {
	start, err := io.ReadAll(in)
	if err != nil {
		return "", false, err
	}
	return stated, false, CheckSignature(start)
}
