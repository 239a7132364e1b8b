package people

import (
	"slices"
	"strings"
	"sync"

	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// titles holds the display titles of a policy's permissions for one renderer. Titles are unique, so
// that a letter never shows conflicting answers under the same title.
type titles struct {
	w *Renderer
	// purposes maps each policy purpose to its title, which need not be unique.
	purposes map[string]string
	// permissions maps each policy permission to its unique title.
	permissions map[string]string
	// taken is the set of titles in use, with whitespace collapsed.
	taken map[string]bool
}

// lazyTitles computes a renderer's titles on first use, because many renderers never need them.
type lazyTitles struct {
	once   sync.Once
	titles *titles
}

func (l *lazyTitles) get(w *Renderer) *titles {
	l.once.Do(func() { l.titles = newTitles(w) })
	return l.titles
}

// newTitles assigns a title to each permission in the renderer's policy. Only colliding titles get
// a qualifier.
func newTitles(w *Renderer) *titles {
	t := &titles{
		w:           w,
		purposes:    map[string]string{},
		permissions: map[string]string{},
		taken:       map[string]bool{},
	}
	if w.policy == nil {
		return t
	}

	twins := map[string][]*policy.Permission{} // permissions grouped by title, to find collisions
	for i := range w.policy.Permissions {
		p := &w.policy.Permissions[i]
		t.purposes[p.Purpose] = t.purpose(p.Purpose)
		if len(p.Titles) > 0 {
			t.purposes[p.Purpose] = w.quote(p.PublicTitle(w.tag))
		}

		title := t.plain(p.Name, p.Kind)
		t.permissions[p.Name] = title
		t.taken[collapseWhitespace(title)] = true
		twins[collapseWhitespace(title)] = append(twins[collapseWhitespace(title)], p)
	}

	for i := range w.policy.Permissions {
		p := &w.policy.Permissions[i]
		plain := t.permissions[p.Name]
		group := twins[collapseWhitespace(plain)]
		if len(group) == 1 {
			continue
		}

		title := plain + " (" + distinction(p, group) + ")"
		if t.taken[collapseWhitespace(title)] {
			title = t.withName(plain, p.Name)
		}
		t.permissions[p.Name] = title
		t.taken[collapseWhitespace(title)] = true
	}
	return t
}

// of returns the title for a permission or purpose, even if it has been removed from the policy.
func (t *titles) of(name string) string {
	if title, found := t.permissions[name]; found {
		return title
	}

	plain := t.plain(name, event.KindNone)
	if t.mayBeShared(name, plain) {
		return t.withName(plain, name)
	}
	return plain
}

// mayBeShared reports whether plain, the unqualified title of a permission or purpose that the
// policy doesn't declare, could collide with another title. It errs toward true, because a history
// can contain arbitrary names.
func (t *titles) mayBeShared(name, plain string) bool {
	if t.taken[collapseWhitespace(plain)] {
		return true
	}

	// Extra underscores aren't visible in a title, so "a__b" would look the same as "a_b".
	purpose, _ := event.SplitPermission(name)
	if slices.Contains(strings.Split(purpose, "_"), "") {
		return true
	}

	// Check for a collision with another purpose's title, with or without a channel suffix.
	shown := collapseWhitespace(plain)
	for other, title := range t.purposes {
		rest, hasPrefix := strings.CutPrefix(shown, collapseWhitespace(title))
		isWholeTitle := rest == "" || strings.HasPrefix(rest, " (")
		if other != purpose && hasPrefix && isWholeTitle {
			return true
		}
	}
	return false
}

// plain returns the unqualified title of a permission: its purpose, followed by the channel phrase.
func (t *titles) plain(name string, kind event.ChannelKind) string {
	purpose, channel := event.SplitPermission(name)
	title := t.purpose(purpose)

	way := t.w.say(channelWords[kind])
	if channel != "" && way == "" {
		return title + " (" + channel + ")"
	}
	return strings.TrimSpace(title + " " + way)
}

// purpose returns a purpose's title, falling back to a readable form of its name.
func (t *titles) purpose(name string) string {
	if title, found := t.purposes[name]; found {
		return title
	}

	text := asWords(name)
	if t.w.forStaff && text != "" {
		text = strings.ToUpper(text[:1]) + text[1:] // policy names are ASCII
	}
	return t.w.quote(text)
}

// withName makes a title unique by appending the permission's exact name.
func (t *titles) withName(title, name string) string {
	addition := " (" + t.w.say(words{"internal name: ", "interner Name: "}) + name + ")"
	title += addition

	// Repeat until the title is unique, because the policy could define this exact title too.
	for t.taken[collapseWhitespace(title)] {
		title += addition
	}
	return title
}

// distinction returns the qualifier that distinguishes p from other permissions with the same
// title: its purpose, its channel, or both.
func distinction(p *policy.Permission, group []*policy.Permission) string {
	var parts []string
	hasOtherPurpose := func(o *policy.Permission) bool { return o.Purpose != p.Purpose }
	if slices.ContainsFunc(group, hasOtherPurpose) {
		parts = append(parts, asWords(p.Purpose))
	}

	isSibling := func(o *policy.Permission) bool { return o != p && o.Purpose == p.Purpose }
	if slices.ContainsFunc(group, isSibling) {
		parts = append(parts, asWords(p.Channel))
	}
	return strings.Join(parts, ", ")
}

func asWords(name string) string { return strings.ReplaceAll(name, "_", " ") }

// collapseWhitespace collapses whitespace as a browser does.
func collapseWhitespace(text string) string { return strings.Join(strings.Fields(text), " ") }
