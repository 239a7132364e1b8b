package people

import (
	"fmt"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// rendererOf parses a policy document and returns a Renderer for it.
func rendererOf(t rapid.TB, text, tag string, forStaff bool) *Renderer {
	t.Helper()
	pol, err := rules.ParsePolicy([]byte(text))
	if err != nil {
		t.Fatalf("ParsePolicy(): %v; policy:\n%s", err, text)
	}
	w, err := newRenderer(tag, nil, pol)
	if err != nil {
		t.Fatal(err)
	}
	w.forStaff = forStaff
	return w
}

const twinsPolicy = `
channels: {eu: web, rest_of_world: web}
purposes:
  ads: {bases: [consent], channels: {eu: , rest_of_world: , email: }}
  shop_news: {title: News, bases: [consent], channels: {email: , post: }}
  club_news: {title: News, bases: [consent], channels: {email: }}
`

func TestTitles(t *testing.T) {
	w := rendererOf(t, twinsPolicy, "en", false)
	for name, want := range map[string]string{
		"ads/eu":            "“ads” on our website (eu)",
		"ads/rest_of_world": "“ads” on our website (rest of world)",
		"ads/email":         "“ads” by e-mail",
		"shop_news/email":   "“News” by e-mail (shop news)",
		"shop_news/post":    "“News” by post",

		// The policy has no permissions with these names.
		"ads":           "“ads”",
		"ads/web":       "“ads” (web)",
		"old_offers":    "“old offers”",
		"club_news":     "“News” (internal name: club_news)",
		"club_news/sms": "“News” (sms) (internal name: club_news/sms)",
	} {
		if got := w.Permission(name); got != want {
			t.Errorf("Permission(%q) = %s, want %s", name, got, want)
		}
	}

	for name, want := range map[string]string{
		"eu": "on our website (eu)", "email": "by e-mail", "sms": "by text message", "tv": "(tv)",
	} {
		if got := w.Channel(name); got != want {
			t.Errorf("Channel(%q) = %s, want %s", name, got, want)
		}
	}
}

func TestDecisionReportHasTitleOfItsTime(t *testing.T) {
	w := rendererOf(t, "purposes: {ads: {title: Offers, bases: [consent]}}", "en", true)
	if got := w.Permission("ads"); got != "Offers" {
		t.Fatalf("Permission(ads) = %q, want \"Offers\"", got)
	}

	then := rendererOf(t, twinsPolicy, "en", true).Policy()
	got := w.DecisionReport(&DecisionReport{Permission: "ads/eu", policy: then}).Title
	if want := "Ads on our website (eu)"; got != want {
		t.Errorf("DecisionReport().Title = %q, want %q", got, want)
	}
}

// These names and titles are chosen to cause title collisions in random policies.
var (
	randomPurposes = []string{"news", "ads", "shop_news", "shop__news", "news_", "email"}
	randomChannels = []string{"email", "post", "web", "eu", "news", "work_mail", "work__mail"}
	randomTitles   = []string{
		"", "", "News", "news", "Shop news", "Shop  news", "News by e-mail", "News (eu)",
		"News (news)", "News per E-Mail", "News by e-mail (email)", "News (internal name: news)",
		"{en: News, de: Ads}", "{en: Ads, de: News}",
	}
)

func drawTwinsPolicy(t *rapid.T) string {
	var text strings.Builder
	text.WriteString("channels:\n")
	for _, channel := range randomChannels[3:] {
		kind := rapid.SampledFrom([]string{"email", "web"}).Draw(t, "kind")
		fmt.Fprintf(&text, "  %s: %s\n", channel, kind)
	}

	some := func(names []string, fewest int) []string {
		name := rapid.SampledFrom(names)
		return rapid.SliceOfNDistinct(name, fewest, 4, rapid.ID).Draw(t, "names")
	}
	text.WriteString("purposes:\n")
	for _, purpose := range some(randomPurposes, 1) {
		fmt.Fprintf(&text, "  %s:\n    bases: [consent]\n", purpose)

		switch title := rapid.SampledFrom(randomTitles).Draw(t, "title"); {
		case strings.HasPrefix(title, "{"):
			fmt.Fprintf(&text, "    title: %s\n", title)
		case title != "":
			fmt.Fprintf(&text, "    title: %q\n", title)
		}
		if channels := some(randomChannels, 0); len(channels) > 0 {
			fmt.Fprintf(&text, "    channels: {%s: }\n", strings.Join(channels, ": , "))
		}
	}
	return text.String()
}

// simpleTitle returns a permission's title without disambiguating it from other permissions.
func simpleTitle(w *Renderer, p *policy.Permission) string {
	title := strings.ReplaceAll(p.Purpose, "_", " ")
	switch {
	case len(p.Titles) > 0:
		title = p.Titles.In(w.tag)
	case w.forStaff:
		title = strings.ToUpper(title[:1]) + title[1:]
	}
	return collapseWhitespace(w.quote(title) + " " + w.say(channelWords[p.Kind]))
}

// TestTitlesAreDistinct checks that all permission names get distinct titles, whether or not a
// random policy declares them. A title that is already unique gets no suffix.
func TestTitlesAreDistinct(t *testing.T) {
	var names []string
	for _, purpose := range randomPurposes {
		names = append(names, purpose)
		for _, channel := range randomChannels {
			names = append(names, purpose+"/"+channel)
		}
	}

	testrapid.Check(t, func(t *rapid.T) {
		pol := drawTwinsPolicy(t)
		tag := rapid.SampledFrom(Languages()).Draw(t, "language")
		w := rendererOf(t, pol, tag, rapid.Bool().Draw(t, "for staff"))

		owners := map[string]string{}
		for _, name := range names {
			title := collapseWhitespace(w.Permission(name))
			if other, isTaken := owners[title]; isTaken {
				t.Fatalf("Permission(%s) and Permission(%s) both return %q, want distinct titles; "+
					"policy:\n%s", other, name, title, pol)
			}
			owners[title] = name
		}

		sharing := map[string][]string{}
		for _, name := range w.Permissions() {
			title := simpleTitle(w, w.policy.Permission(name))
			sharing[title] = append(sharing[title], name)
		}
		for title, group := range sharing {
			if len(group) == 1 && owners[title] != group[0] {
				t.Fatalf("Permission(%s) = %q, want %q; policy:\n%s",
					group[0], w.Permission(group[0]), title, pol)
			}
		}
	})
}
