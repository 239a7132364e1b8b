package people

import (
	"context"
	"slices"
	"strings"
	"unicode/utf8"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Similar returns the recorded addresses that differ by one typo from an address without a record.
//
// consentd has only pseudonyms, so Similar checks each possible address. Reading their records
// would enter thousands of strangers in the log of reads. It misses a person whose answers are all
// those of a stranger.
func (t *Tenant) Similar(ctx context.Context, address string) (similar []string, err error) {
	p, err := t.policyOf(ctx, 0)
	if err != nil {
		return nil, err
	}
	permissions := permissionNames(p.Policy)
	permissions = permissions[:min(len(permissions), 64)] // as many as a check takes
	const perCall = 500                                   // so that a reply has less than 4 MiB
	for ids := range slices.Chunk(typos(address), perCall) {
		r := &consentv1.BatchCheckRequest{
			Tenant: t.Name, Permissions: permissions, Consistency: t.Consistency,
			Questions: []*consentv1.CheckQuestion{{Subject: address}},
		}
		for _, id := range ids {
			r.Questions = append(r.Questions, &consentv1.CheckQuestion{Subject: id})
		}
		reply, err := Ask(ctx, t.Client,
			consentv1.NewPermissionServiceClient(t.Client.Conn()).BatchCheck, r)
		if err != nil || len(reply.GetItems()) != len(r.GetQuestions()) {
			return nil, err
		}
		stranger := reply.GetItems()[0].GetResults()
		for i, item := range reply.GetItems()[1:] {
			if item.GetStatus() == nil && !slices.EqualFunc(item.GetResults(), stranger,
				func(a, b *consentv1.CheckResult) bool {
					return a.GetAnswer().GetReason() == b.GetAnswer().GetReason()
				}) {
				similar = append(similar, ids[i])
			}
		}
	}
	return similar, nil
}

// typos returns the texts from which one typo leads to a text: a letter too many, too few or
// wrong, two swapped, or another ending. Digits stay, because another number is another name.
func typos(text string) (meant []string) {
	const letters = "abcdefghijklmnopqrstuvwxyz.-_"
	const maxBytes = 128 // the number of typos grows with the length
	isLetter := func(i int) bool { return i < len(text) && strings.IndexByte(letters, text[i]) >= 0 }
	for i := 0; i <= len(text) && len(text) <= maxBytes; i++ {
		if i < len(text) && !utf8.RuneStart(text[i]) {
			continue
		}
		for _, letter := range letters {
			meant = append(meant, text[:i]+string(letter)+text[i:])
			if isLetter(i) {
				meant = append(meant, text[:i]+string(letter)+text[i+1:])
			}
		}
		if isLetter(i) {
			meant = append(meant, text[:i]+text[i+1:])
		}
		if isLetter(i) && isLetter(i+1) {
			meant = append(meant, text[:i]+text[i+1:i+2]+text[i:i+1]+text[i+2:])
		}
	}
	for _, ending := range [...]string{"com", "org", "net", "eu", "de", "at", "ch"} {
		meant = append(meant, text[:strings.LastIndexByte(text, '.')+1]+ending)
	}
	slices.Sort(meant)
	return slices.DeleteFunc(slices.Compact(meant), func(one string) bool { return one == text })
}
