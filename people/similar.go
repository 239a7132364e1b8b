package people

import (
	"context"
	"slices"

	"github.com/consentd/consentd/internal/answers"
	"github.com/consentd/consentd/internal/spelling"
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
	permissions = permissions[:min(len(permissions), answers.MaxPermissions)]
	const perCall = 500 // so that a reply has less than 4 MiB
	for ids := range slices.Chunk(spelling.Typos(address), perCall) {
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
