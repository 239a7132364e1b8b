package gateway

import (
	"bytes"
	"encoding/json"
	"strings"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// compressions lists common Content-Encoding values, with their magic numbers if they have any.
var compressions = []struct{ name, magic string }{
	{"gzip", "\x1f\x8b"},
	{"zstd", "\x28\xb5\x2f\xfd"},
	{"lz4", "\x04\x22\x4d\x18"},
	{"xz", "\xfd7zXZ"},
	{"bzip2", "BZh"},
	{"compress", "\x1f\x9d"},
	{"deflate", ""},
	{"snappy", ""},
	{"br", ""},
}

// checkUncompressed returns an error naming the format if the body is compressed. A
// Content-Encoding header alone is accepted, because a proxy may decompress the body and leave the
// header.
func checkUncompressed(contentEncoding string, body []byte) error {
	if json.Valid(body) {
		return nil
	}

	declared := strings.ToLower(contentEncoding)
	for _, c := range compressions {
		hasMagic := c.magic != "" && bytes.HasPrefix(body, []byte(c.magic))
		if hasMagic || strings.Contains(declared, c.name) {
			return httpError(consentv1.ErrorReason_NOT_JSON, "the request is compressed with "+
				c.name+", which the HTTP API doesn't support: send plain JSON, without a "+
				"Content-Encoding header")
		}
	}
	return nil
}
