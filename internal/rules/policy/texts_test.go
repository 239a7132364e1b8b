package policy_test

import (
	"github.com/consentd/consentd/internal/rules"

	"fmt"
	"testing"

	"github.com/consentd/consentd/internal/rules/version"
)

const letterPolicy = `controller: {de: Shop GmbH}
notice: {current: 3, min_material: 2, texts: {%s: "https://shop.example/3"}}
purposes:
  news: {bases: [consent], ask_again_after: 1d}
  lottery: {bases: [consent], notice: {current: 3, min_material: 1}}
  calls:
    bases: [consent]
    channels: {web: {notice: {current: 3, min_material: 1, texts: {3: folder 7}}}}
`

func TestTextsOfLetters(t *testing.T) {
	document := fmt.Appendf(nil, letterPolicy, "3")
	p, err := rules.ParsePolicy(document)
	if err != nil {
		t.Fatal(err)
	}
	if got := p.Controller.In("en"); got != "Shop GmbH" {
		t.Errorf("Controller.In(en) = %q, want \"Shop GmbH\"", got)
	}
	for name, want := range map[string]string{
		"news": "https://shop.example/3", "lottery": "", "calls/web": "folder 7",
	} {
		if got := p.Permission(name).NoticeTexts[3].In("de"); got != want {
			t.Errorf("%s: NoticeTexts[3] = %q, want %q", name, got, want)
		}
	}
	for _, number := range []string{"0", "new"} {
		if _, err := rules.ParsePolicy(fmt.Appendf(nil, letterPolicy, number)); err == nil {
			t.Errorf("ParsePolicy(notice version %q) succeeded, want an error", number)
		}
	}

	// Replicas on older rules versions never receive this document. Older sidecars receive it
	// without the controller and notice texts.
	by, err := rules.KnownRules().ForPolicy(document)
	if by != version.SharedUnlinkRules || err != nil {
		t.Errorf("ForPolicy() = %d, %v, want SharedUnlinkRules", by, err)
	}
}
