package consent

import (
	"fmt"
	"testing"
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
	p, err := ParsePolicy(document)
	if err != nil {
		t.Fatal(err)
	}
	if got := p.Controller.In("en"); got != "Shop GmbH" {
		t.Errorf("the controller is %q", got)
	}
	for name, want := range map[string]string{
		"news": "https://shop.example/3", "lottery": "", "calls/web": "folder 7",
	} {
		if got := p.Permission(name).NoticeTexts[3].In("de"); got != want {
			t.Errorf("%s: the notice is at %q, want %q", name, got, want)
		}
	}
	for _, version := range []string{"0", "new"} {
		if _, err := ParsePolicy(fmt.Appendf(nil, letterPolicy, version)); err == nil {
			t.Errorf("%s is accepted as a version", version)
		}
	}

	// Replicas of older rules never get the document, and their sidecars get it without the texts.
	if by, err := KnownRules().ForPolicy(document); by != SixthRules || err != nil {
		t.Errorf("the document needs rules %d, error %v", by, err)
	}
	for by := FirstRules; by < SixthRules; by++ {
		older := p.Downgrade(document, by)
		read, err := ParsePolicyBy(older.Document, by)
		if err != nil || len(older.denied) > 0 || read.Permission("news").NoticeMin != 2 {
			t.Errorf("rules %d: error %v, denied %v:\n%s", by, err, older.denied, older.Document)
		} else if by >= ThirdRules && read.Permission("news").AskAgainAfter == 0 {
			t.Errorf("rules %d lose a key that they know:\n%s", by, older.Document)
		}
	}
}
