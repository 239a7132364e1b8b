package policy

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/lib/yamldoc"
	"go.yaml.in/yaml/v3"
)

// Texts maps BCP 47 language tags to translations of a string. The empty tag is the default for all
// languages.
type Texts map[string]string

// In returns the translation for a language such as "de" or "de-AT". It falls back to the base
// language, the default, English, and then any other translation. It returns "" if there is none.
func (t Texts) In(language string) string {
	language = strings.ToLower(language)
	base, _, _ := strings.Cut(language, "-")

	tags := append([]string{language, base, "", "en"}, slices.Sorted(maps.Keys(t))...)
	for _, tag := range tags {
		if text := t[tag]; text != "" {
			return text
		}
	}
	return ""
}

// PublicTitle returns the purpose's user-facing title, or the permission's name if there is none.
func (p *Permission) PublicTitle(language string) string {
	return cmp.Or(p.Titles.In(language), p.Name)
}

// PublicDescription returns the purpose's user-facing description, or "" if there is none.
func (p *Permission) PublicDescription(language string) string {
	return p.Descriptions.In(language)
}

var languageTag = regexp.MustCompile(`^[A-Za-z]{2,3}(-[A-Za-z0-9]{2,8})*$`)

// texts parses either a single string or a mapping from languages to translations.
func (p *parser) texts(n node) (Texts, bool) {
	if n.Kind != yaml.MappingNode {
		text, ok := p.FreeText(n)
		return Texts{"": text}, ok
	}

	byLanguage := Texts{}
	ok := p.Mapping(n, func(key, value node) bool {
		text, ok := p.FreeText(value)
		if !languageTag.MatchString(key.Value) {
			p.Add(key, "invalid language %s: use a language code, such as de or en",
				yamldoc.Quote(key.Value))
			return false
		}
		byLanguage[strings.ToLower(key.Value)] = text
		return ok
	})
	return byLanguage, ok
}

// noticeTexts parses the location of each notice version's text.
func (p *parser) noticeTexts(n node) (map[uint32]Texts, bool) {
	where := map[uint32]Texts{}
	return where, p.Mapping(n, func(key, value node) (ok bool) {
		version, isVersion := p.Integer(key, 1, maxNotice)
		where[uint32(version)], ok = p.texts(value)
		return ok && isVersion
	})
}

// dataTexts returns the parsers for the keys that describe how data is handled. At the top level,
// these keys set defaults for all purposes.
func (p *parser) dataTexts(of *Permission) keys {
	return keys{
		"recipients":     into(&of.Recipients, p.texts),
		"storage_period": into(&of.StoragePeriods, p.texts),
		"origin":         into(&of.Origins, p.texts),
	}
}
