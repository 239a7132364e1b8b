package people

import (
	"context"
	"slices"
	"strings"
	"unicode/utf8"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Similar returns the known addresses that are one typo away from the given unknown address.
//
// consentd stores only pseudonyms, so Similar runs a check for each candidate address. Reading
// their records instead would add thousands of audit log entries. As a result, Similar misses
// people whose check results are indistinguishable from an unknown person's.
func (t *Tenant) Similar(ctx context.Context, address string) (similar []string, err error) {
	p, err := t.policyOf(ctx, 0)
	if err != nil {
		return nil, err
	}

	// A check accepts at most 64 permissions. With 500 ids, the response stays under 4 MiB.
	const maxPermissions, perCall = 64, 500
	permissions := permissionNames(p.Policy)
	permissions = permissions[:min(len(permissions), maxPermissions)]

	hasSameReason := func(a, b *consentv1.CheckResult) bool {
		return a.GetAnswer().GetReason() == b.GetAnswer().GetReason()
	}
	for ids := range slices.Chunk(typos(address), perCall) {
		r := &consentv1.BatchCheckRequest{
			Tenant:      t.Name,
			Permissions: permissions,
			Consistency: t.Consistency,
			Questions:   []*consentv1.CheckQuestion{{Subject: address}},
		}
		for _, id := range ids {
			r.Questions = append(r.Questions, &consentv1.CheckQuestion{Subject: id})
		}
		reply, err := Ask(ctx, t.Client,
			consentv1.NewPermissionServiceClient(t.Client.Conn()).BatchCheck, r)
		if err != nil || len(reply.GetItems()) != len(r.GetQuestions()) {
			return nil, err
		}

		// The address itself has no record, so its check results are the baseline for an unknown
		// person.
		stranger := reply.GetItems()[0].GetResults()
		for i, item := range reply.GetItems()[1:] {
			isUnknown := slices.EqualFunc(item.GetResults(), stranger, hasSameReason)
			if item.GetStatus() == nil && !isUnknown {
				similar = append(similar, ids[i])
			}
		}
	}
	return similar, nil
}

// typos returns the strings that are one typo away from text: an extra, missing, wrong or swapped
// letter, or another top-level domain. Digits aren't varied, because a different number means a
// different person.
func typos(text string) (meant []string) {
	// Skip letter variants for long input, which would produce too many candidates.
	const maxBytes = 128
	if len(text) <= maxBytes {
		for i := range len(text) + 1 {
			meant = append(meant, typosAt(text, i)...)
		}
	}

	stem := text[:strings.LastIndexByte(text, '.')+1]
	for _, ending := range [...]string{"com", "org", "net", "eu", "de", "at", "ch"} {
		meant = append(meant, stem+ending)
	}

	slices.Sort(meant)
	return slices.DeleteFunc(slices.Compact(meant), func(one string) bool { return one == text })
}

// typosAt returns the variants of text with one typo at offset i, which may be len(text).
func typosAt(text string, i int) (meant []string) {
	if i < len(text) && !utf8.RuneStart(text[i]) {
		return nil
	}

	const letters = "abcdefghijklmnopqrstuvwxyz.-_"
	isLetter := func(i int) bool {
		return i < len(text) && strings.IndexByte(letters, text[i]) >= 0
	}
	head, tail := text[:i], text[i:]

	// Try inserting each letter.
	for _, letter := range letters {
		meant = append(meant, head+string(letter)+tail)
	}
	if !isLetter(i) {
		return meant
	}

	// Try replacing the letter, deleting it, and swapping it with the next one.
	for _, letter := range letters {
		meant = append(meant, head+string(letter)+tail[1:])
	}
	meant = append(meant, head+tail[1:])
	if isLetter(i + 1) {
		meant = append(meant, head+tail[1:2]+tail[:1]+tail[2:])
	}
	return meant
}
