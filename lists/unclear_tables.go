package lists

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/table"
	"github.com/consentd/consentd/internal/table/colname"
	"github.com/consentd/consentd/internal/table/rowerr"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Unclear returns the first table that is too ambiguous to import, or nil. A mailing list is
// imported even if the user has yet to explain some values (see Questions), so that its clear
// opt-outs are recorded. Other tables aren't, because an apparent opt-out may turn out to be
// unrelated to the permission.
func (r *Reader) Unclear() *UnclearTableError {
	if r.mixed != nil {
		return r.mixed
	}
	if r.options.topic().isMailing() {
		return nil
	}

	questions := r.Questions()
	if len(questions) == 0 {
		return nil
	}

	table := UnclearTableError{File: questions[0].File}
	for _, f := range r.files {
		if f.list == table.File && f.consent != nil {
			table = *f.consent.table
		}
	}
	for _, q := range questions {
		isListed := slices.ContainsFunc(table.Open,
			func(cell UnclearCell) bool { return cell.Column == q.Column })
		if !isListed {
			cell := UnclearCell{Column: q.Column, Value: rowerr.Quote(q.Value)}
			table.Open = append(table.Open, cell)
		}
	}
	return &table
}

// findMixed returns the first table with rows for other purposes, or nil.
func (r *Reader) findMixed() *UnclearTableError {
	for _, f := range r.files {
		if c := f.consent; c != nil && c.table != nil && c.table.MixesPurposes {
			return c.table
		}
	}
	return nil
}

// describeTable builds the table description that is shown if ambiguity blocks the import.
func (s *inferredSchema) describeTable(f *file, c *consentColumns, subject column) {
	o := c.options
	if s.topic == topicChannel {
		return
	}

	isText := f.Sheet == nil && !f.NoHeader && len(f.titles) == 0 && f.width() == len(f.Header)
	isStandard := slices.Contains([]string{",", "\t", ";", "|"}, f.Delimiter)
	if f.IsObjects {
		isStandard = f.json == jsonLines
	}
	t := &UnclearTableError{
		File:       f.list,
		Header:     f.Header,
		ID:         f.Header[subject],
		Hints:      map[string]ColumnHint{},
		IsPortable: isText && isStandard && f.Encoding == textfile.UTF8 && f.allRows() == 0,
	}
	c.table = t

	for i, name := range f.Header {
		if column(i) != subject && !t.MixesPurposes {
			s.describePurposes(o, t, name, &s.profile.columns[i])
		}
		t.Hints[name] = s.hintOf(o, column(i), name)
	}
	for i := range c.columns {
		s.describeAnswers(c, &c.columns[i])
	}
	s.describeTimes(f, c)

	// Mixed purposes don't matter when auditing a table without consent data, because only its ids
	// are used.
	hasAnswers := len(t.Answers) > 0 || t.GrantedAt != "" || t.RevokedAt != "" || f.allRows() != 0
	if o.DenialsOnly && !hasAnswers {
		t.MixesPurposes = false
	}
}

// hintOf classifies how a column may affect consent, such as by holding opt-outs or expiry dates.
func (s *inferredSchema) hintOf(o *Options, at column, name string) ColumnHint {
	c, role := &s.profile.columns[at], s.roles[at]
	purpose, _ := event.SplitPermission(o.Permission)

	// Columns about channels or bounces matter only if the permission may be used to send messages,
	// which a permission without a channel may only if it is for direct marketing.
	permission := o.Policy.Permission(o.Permission)
	maySend := s.topic != topicData && (permission == nil || permission.DirectMarketing)
	isAboutOthers := o.namesOtherPurpose(name) || (c.name.has(channelWords|bouncedWord) && !maySend)
	namesOptOut := c.name.has(denialWords|notWord) && !isAboutOthers

	switch {
	case c.filled == 0:
		return HintNone
	case role.in(1<<roleExpires | 1<<roleEnded | 1<<rolePending),
		c.name.has(untilWord) && c.name.isOnly(untilWord|dateWord|activeWord),
		role == roleMethod && c.hasInvalidMethod():
		return HintLimit
	case namesOptOut && !c.name.has(notWord) &&
		strings.Contains(colname.Fold(name), colname.Fold(purpose)):
		return HintOwnOptOut
	case namesOptOut:
		return HintPossibleOptOut
	case !c.isCategorical(), c.name.has(methodWord | sourceWord | proofWord | noticeWord):
		return HintNone
	case c.name.has(subscribedWord|allowWord) && !c.name.has(channelWords),
		colname.Fold(name) == "channel":
		return HintScopes
	}
	return HintCategories
}

func (c *columnProfile) hasInvalidMethod() bool {
	for word := range c.words {
		method, _ := parseEnum(word, "METHOD_", consentv1.Method_value)
		if isDenial(&consentv1.Event{
			Kind:     consentv1.EventKind_EVENT_KIND_GRANTED,
			Evidence: &consentv1.Evidence{Method: consentv1.Method(method)},
		}) {
			return true
		}
	}
	return false
}

func (c *columnProfile) isBoolean() bool {
	for word := range c.words {
		if _, isBool := lookupBool(word); !isBool {
			return false
		}
	}
	return c.filled > 0 && c.dateLike == 0
}

func (c *columnProfile) isCategorical() bool {
	return len(c.words) > 1 && !c.hasMoreWords && c.dateLike == 0 && !c.isBoolean()
}

// describePurposes adds a column to the description if its values are purposes.
func (s *inferredSchema) describePurposes(o *Options, t *UnclearTableError, name string,
	c *columnProfile) {
	// In a source or method column, a value such as "newsletter" is the origin of the consent, not
	// its purpose.
	if c.isMapped || c.isAudit || c.name.has(sourceWord|methodWord) {
		return
	}

	own, others := 0, 0
	purposes := map[string]string{}
	for word, rows := range c.words {
		permission, isPurpose := o.permissionNamed(word)
		purposes[word] = permission
		if permission == o.Permission {
			own += rows
		} else if isPurpose {
			others += rows
		}
	}

	// A value may match a purpose by coincidence, such as a department called "analytics" or a
	// mailing list tag.
	isTag := s.topic.isMailing() && colname.Fold(name) != "purpose"
	isChance := own == 0 && (isTag || (roleOfName(name) == roleOther && 2*others <= c.filled))

	// In a purpose column, treat unrecognized values as other purposes, which the policy may lack
	// or spell differently. In mailing lists, such values are just tags.
	holdsPurposes := own > 0 || (colname.Fold(name) == "purpose" && len(c.words) > 1)
	hasUnknownPurposes := holdsPurposes && own < c.filled && !s.topic.isMailing()

	if hasUnknownPurposes || (own+others > 0 && !isChance) {
		t.Purpose, t.Purposes = name, purposes
		t.MixesPurposes = others > 0 || hasUnknownPurposes
	}
}

// permissionNamed resolves text to a permission. isPurpose is set if text matches any permission or
// purpose. A purpose with channels resolves to "", unless it is the purpose being imported.
func (o *Options) permissionNamed(text string) (permission string, isPurpose bool) {
	if o.Policy.Permission(text) != nil {
		return text, true
	}

	folded := colname.Fold(text)
	own, _ := event.SplitPermission(o.Permission)
	if folded == colname.Fold(o.Permission) || folded == colname.Fold(own) {
		return o.Permission, true
	}

	for _, p := range o.permissions() {
		if folded == colname.Fold(p.Name) {
			return p.Name, true
		}
		isPurpose = isPurpose || folded == colname.Fold(p.Purpose)
	}
	return "", isPurpose
}

// describeAnswers adds a column to c.table if it contains consents or opt-outs.
func (s *inferredSchema) describeAnswers(c *consentColumns, used *consentColumn) {
	t, o := c.table, c.options
	profile := &s.profile.columns[used.column]

	// An empty timestamp column is recognized by its name.
	holdsTimes := used.hasTimes || (profile.filled == 0 && used.words.has(dateWord))
	switch {
	case holdsTimes && used.role == roleConsent && t.GrantedAt == "":
		t.GrantedAt = used.name
		return
	case holdsTimes && used.role == roleUnsubscribed && t.RevokedAt == "":
		t.RevokedAt = used.name
		return
	}

	answer := AnswerColumn{
		Column:     used.name,
		Permission: o.Permission,
		Values:     map[string]CellMeaning{},
	}
	hasAnswer := false
	for word := range profile.words {
		meaning := c.meaningOfCell(used, word)
		answer.Values[word] = meaning
		hasAnswer = hasAnswer || meaning == CellYes || meaning == CellNo
	}
	if hasAnswer {
		t.Answers = append(t.Answers, answer)
		return
	}

	// Derive the permission from the column name. A generic name such as "Granted" refers to the
	// imported permission only if the table also has a purpose column.
	if t.Purpose == "" || !namesAgreement(used.words) || used.relevance != relevant {
		answer.Permission = o.permissionOfColumn(used.name)
	}
	if answer.Permission == "" || !profile.isBoolean() || used.isDeclared {
		return
	}
	for word := range answer.Values {
		answer.Values[word] = CellNo
		if yes, _ := lookupBool(word); yes {
			answer.Values[word] = CellYes
		}
	}
	if answer.Permission == o.Permission {
		t.Answers = append(t.Answers, answer)
	} else {
		t.OtherPermissions = append(t.OtherPermissions, answer)
	}
}

func namesAgreement(name phrase) bool {
	const agreement = subscribedWord | allowWord
	return name.has(agreement) && name.isOnly(agreement)
}

// permissionOfColumn returns the permission in the name of a column such as ads or ads_consent, or
// "" if there is none.
func (o *Options) permissionOfColumn(name string) string {
	if permission, isPurpose := o.permissionNamed(name); isPurpose {
		return permission
	}

	for _, p := range o.permissions() {
		before, after, found := strings.Cut(strings.ToLower(name), p.Purpose)
		if found && namesAgreement(words().parse(before+" "+after)) {
			permission, _ := o.permissionNamed(p.Purpose)
			return permission
		}
	}
	return ""
}

// meaningOfCell interprets a single cell as a consent or opt-out, ignoring the rest of its row.
func (c *consentColumns) meaningOfCell(used *consentColumn, cell string) CellMeaning {
	var state consentState
	c.readCell(&state, used, cell)

	switch {
	case state.status.isDenial():
		return CellNo
	case len(state.open) > 0:
		return CellUnknown
	case state.status == statusSubscribed:
		return CellYes
	}
	return CellNone
}

// portableTime matches the start of a time in ISO 8601 format, or a Unix time.
var portableTime = regexp.MustCompile(`^(?:\d{4}-\d\d-\d\d|\d{9,})`)

// describeTimes adds the timestamp columns to the table's description.
func (s *inferredSchema) describeTimes(f *file, c *consentColumns) {
	t := c.table
	mapped := func(field string) string {
		found, err := table.RequireColumn(f.Header, c.options.Columns[field])
		if c.options.Columns[field] == "" || err != nil {
			return ""
		}
		return f.Header[found]
	}

	// If another column holds the yes/no value, granted_at is the time at which the person chose
	// that value.
	if len(t.Answers) > 0 {
		t.ChosenAt = mapped("granted_at")
	}
	t.GrantedAt = cmp.Or(mapped("granted_at"), t.GrantedAt)
	t.RevokedAt = cmp.Or(mapped("withdrawn_at"), t.RevokedAt)
	for field := range c.options.Columns {
		if field != "granted_at" && field != "withdrawn_at" {
			t.IsPortable = false
		}
	}

	if len(c.changes) > 0 {
		t.UpdatedAt = c.changes[0].name
	}
	for _, role := range []columnRole{roleStatusTime, roleCreated} {
		if at := slices.Index(s.roles, role); at >= 0 && t.UpdatedAt == "" {
			t.UpdatedAt, t.IsCreationTime = f.Header[at], role == roleCreated
		}
	}

	answerTime := cmp.Or(t.ChosenAt, t.UpdatedAt, t.GrantedAt)
	t.LacksTime = true
	for i, name := range f.Header {
		profile := &s.profile.columns[i]
		isUsed := name == answerTime || name == t.GrantedAt || name == t.RevokedAt
		if !isUsed || profile.dates == nil {
			continue
		}

		if name == answerTime {
			t.LacksTime = profile.filled < s.profile.rows
		}
		for word := range profile.words {
			t.IsPortable = t.IsPortable && (portableTime.MatchString(word) || isMissingMark(word))

			// profile.dates.LacksZone considers only values with a time of day, so check for dates
			// such as 2023-06-25 here.
			isDay := strings.Contains(word, "-") && !strings.Contains(word, ":")
			t.LacksZone = t.LacksZone || isDay
		}
		t.LacksZone = t.LacksZone || profile.dates.LacksZone
	}
}
