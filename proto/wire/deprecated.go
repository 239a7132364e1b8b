package wire

import (
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
)

// Asked is the former name of StreamQuestion.
//
// Deprecated: use StreamQuestion.
type Asked = StreamQuestion

// BatchQuestion is one check in a batch.
//
// Deprecated: use Question.
type BatchQuestion = Question

// Most is the former name of MaxSize.
//
// Deprecated: use MaxSize.
func (q *Question) Most() int { return q.MaxSize() }

// Set replaces r with the content of m, or clears r if m is invalid.
//
// Deprecated: use Codec to decode a response.
func (r *Reply) Set(m *consentv1.CheckResponse) {
	text, err := proto.Marshal(m)
	if err != nil || r.read(string(text)) != nil {
		*r = Reply{}
	}
}
