package idcell

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/table/idcell/idlist"
	"github.com/consentd/consentd/internal/table/rowerr"
)

// This file reads the cells of alias columns. Aliases only add opt-outs, so an ambiguous cell needs
// no guess: every reading of it is an alias. A cell that may hold an unreadable alias is an error,
// because that alias's opt-outs would be missed.

var errSeveralAliases = rowerr.New(rowerr.SeveralSubjects,
	"several aliases in one cell: put each in a separate column")

// ReadAliases returns every form under which the aliases in the cell whole[0] may be stored.
func (s *Reader) ReadAliases(whole []string) ([]string, error) {
	cell := strings.TrimSpace(whole[0])
	if !s.HasSeveralReadings(cell) {
		return s.readAlias(whole)
	}

	ids, err := s.readAliasList(cell)
	if err == nil && strings.ContainsAny(cell, `()[]"'`) {
		ids, err = s.appendEnclosed(ids, cell)
	}

	seen := make(map[string]bool, len(ids))
	return slices.DeleteFunc(ids, func(id string) bool {
		isRepeated := seen[id]
		seen[id] = true
		return isRepeated
	}), err
}

// HasSeveralReadings reports whether a cell is also read as a list of aliases.
func (s *Reader) HasSeveralReadings(cell string) bool {
	cell = strings.TrimSpace(cell)
	mayBeTuple := !s.IsPhone && strings.HasSuffix(cell, ")") // such as Set(a)
	return !s.isLiteral && (mayBeTuple || idlist.MayBeList(cell))
}

// StatedAliases returns the aliases that a cell states without a guess: the items of a well-formed
// list, and the whole cell unless it is an array.
func (s *Reader) StatedAliases(cell string) (ids []string) {
	text := strings.TrimSpace(cell)
	stated := []string{cell, text}

	// The parts of 12,345 are rather digits than ids.
	if idlist.MayBeList(text) && ungroup(text) == "" {
		// {a} may be a GUID.
		isArray := text[0] == '[' || (text[0] == '{' && strings.Contains(text, ","))
		if isArray {
			stated = nil
		}
		if items, isWellFormed := idlist.Split(text); isWellFormed {
			stated = append(stated, items...)
		}
	}

	for _, id := range stated {
		forms, _ := s.readAlias([]string{id}) // the row has the error
		ids = append(append(ids, id), forms...)
	}
	return ids
}

// appendEnclosed appends the aliases between the parentheses, brackets and quotes of a cell.
func (s *Reader) appendEnclosed(ids []string, cell string) ([]string, error) {
	isRead := make(map[string]bool, len(ids))
	for _, id := range ids {
		isRead[id] = true
	}

	for _, piece := range idlist.Pieces(cell) {
		if isRead[piece] || namesNobody(piece) {
			continue
		}

		// A piece may be mere syntax, so an error matters only if an id has lost characters.
		found, err := s.readAlias([]string{piece})
		if err != nil {
			if subjectid.IsRounded(piece) || strings.HasSuffix(piece, "...") {
				return nil, err
			}
			found = append(found, piece)
		}
		ids = append(ids, slices.DeleteFunc(found, isRefusedAlias)...)
	}
	return ids, nil
}

// readAliasList reads a trimmed cell both as one alias and as a list of aliases.
func (s *Reader) readAliasList(cell string) ([]string, error) {
	parts, isWellFormed := idlist.Split(cell)
	parts = slices.DeleteFunc(parts, namesNobody)

	ids, err := s.readAlias([]string{cell})
	err = cmp.Or(err, checkAliases(ids...))
	isOneAlias := err == nil
	if !isOneAlias {
		if !isWellFormed || isDamagedValue(cell, parts) {
			return nil, err
		}

		// A list needn't be a valid id, but checks accept many that lists reject, such as "1,2".
		ids = slices.DeleteFunc(append([]string{cell}, ids...), isRefusedAlias)
	}

	for _, part := range parts {
		found, err := s.readAliasPart(part)
		switch {
		case err == nil:
			ids = append(ids, found...)
		case isOneAlias && s.isOrdinaryText(part, err):
			ids = append(ids, part)
		default:
			return nil, err
		}
	}

	// The parts of 12,345 are probably other people's ids, but the cell may also be a real list.
	if digits := ungroup(cell); digits != "" && !slices.Equal(parts, []string{digits}) {
		s.HasSplitNumber = true
	}
	return ids, nil
}

// readAliasPart reads one part of a list. A quoted part may itself be a list.
func (s *Reader) readAliasPart(part string) ([]string, error) {
	// The length limit also bounds the recursion.
	text := strings.TrimSpace(part)
	if idlist.MayBeList(text) && len(text) <= subjectid.MaxBytes {
		return s.readAliasList(text)
	}

	ids, err := s.readAlias([]string{part})
	if err != nil && !errors.Is(err, errSeveralAliases) {
		return nil, err
	}
	return ids, checkAliases(ids...)
}

// namesNobody reports whether a cell or list item stands for no id, such as NULL or undefined.
func namesNobody(part string) bool {
	part = strings.TrimSpace(part)
	switch {
	case idlist.MayBeList(part), strings.Contains(part, "@"):
		return false // the part may contain an id in addition to a placeholder
	case part == "...":
		return false // a tool has omitted ids
	}
	return IsMissingID(part) || strings.Trim(part, punctuation) == "" ||
		subjectid.Placeholder(subjectid.Restored(part)) != ""
}

// isDamagedValue reports whether a cell only resembles a list of these parts, and has lost its id.
func isDamagedValue(cell string, parts []string) bool {
	switch {
	case subjectid.IsRounded(cell): // 4,91711E+11
		return true
	case strings.Contains(cell, "[object "): // JavaScript has printed an object
		return true
	case len(parts) == 0, strings.ContainsAny(cell, ",;"), subjectid.Placeholder(cell) == "":
		return false
	}

	// {{user.id}} is a template, but {ABC} is also an array of one id.
	isArray := cell == "{"+parts[0]+"}" || cell == "["+parts[0]+"]"
	return !isArray || !IsPlainID(parts[0])
}

// isOrdinaryText reports whether a part that failed with err hides no other id than itself. An
// example is the name in "0171 3920003, Anna", which isn't a phone number.
func (s *Reader) isOrdinaryText(part string, err error) bool {
	isMangled := errors.Is(err, ErrDamagedID) && !joinsNumbers(part) && part != s.Name
	return !isMangled && checkAliases(part) == nil
}

// checkAliases returns an error if checks reject one of the ids.
func checkAliases(ids ...string) error {
	for _, id := range ids {
		if _, fault := consent.CheckableSubject(id, false); fault != "" {
			return rowerr.New(rowerr.UnusableSubject, "the id %s", fault)
		}
	}
	return nil
}

func isRefusedAlias(id string) bool { return checkAliases(id) != nil }

// readAlias returns the forms of the single alias in whole[0]. It returns nothing for an empty
// cell, a missing-value marker or an all-zero advertising id.
func (s *Reader) readAlias(whole []string) ([]string, error) {
	cell := strings.TrimSpace(whole[0])
	if cell == "" || IsMissingID(cell) || subjectid.IsHiddenDevice(cell) {
		return nil, nil
	}
	if s.IsPhone && !IsPlainAddress(cell) && !isHash(cell) && !isUUID(cell) {
		return s.readAliasPhone(cell)
	}

	ids, err := s.readAliasID(whole)
	if s.Country == "" || s.isLiteral || !mayBePhone(cell) {
		return ids, err
	}

	// An invalid number only adds a check. It must not excuse a mangled id, though.
	if numbers, ok := s.plan.Readings(cell); ok && err == nil {
		return append(ids, numbers...), nil
	}

	numbers, phoneErr := phoneReadings(cell, s.Country)
	if len(numbers) > 0 && errors.Is(err, ErrDamagedID) && isOnePhone(cell) {
		// A phone number such as 6505 550104 only resembles a mangled id.
		ids, err = []string{cell}, nil
	}
	return slices.Compact(append(ids, numbers...)), cmp.Or(err, phoneErr)
}

// readAliasID returns the email address or opaque id in whole[0].
func (s *Reader) readAliasID(whole []string) ([]string, error) {
	cell := strings.TrimSpace(whole[0])
	if digits := ungroup(cell); digits != "" {
		return []string{cell, digits}, nil
	}

	found, err := s.Read(whole)
	if err != nil {
		return nil, err
	}
	if len(found) > 1 {
		return found, errSeveralAliases
	}

	// For a mangled alias such as "16.0", also return "16". Older servers don't do that for
	// aliases.
	restored, _ := subjectid.Restore(found[0])
	return slices.Compact([]string{found[0], restored}), nil
}

// readAliasPhone returns the phone number in cell, both verbatim and in E.164 format.
func (s *Reader) readAliasPhone(cell string) ([]string, error) {
	if IsNull(cell) {
		return nil, nil
	}
	if err := CheckSubject(cell); err != nil {
		return nil, err
	}
	if number, err := ParsePhone(cell, s.Country); err == nil {
		return slices.Compact([]string{cell, number}), nil
	}
	found, err := FindPhones(cell, s.Country)
	switch {
	case len(found) > 1:
		err = ErrSeveralPhones
	case errors.Is(err, ErrNoPhone), strings.Contains(cell, "@"):
		err = ErrBesidePhone
	}
	return found, err
}

// isUUID reports whether text is a UUID with hyphens, in any case.
func isUUID(text string) bool {
	return len(text) == len(subjectid.HiddenDevice) && strings.Count(text, "-") == 4 &&
		isHash(strings.ReplaceAll(text, "-", ""))
}

// mayBePhone is a fast filter that rules out addresses, hashes, UUIDs and ids such as dev-4,
// because parsing a phone number takes longer than a check.
func mayBePhone(cell string) bool {
	if IsPlainID(cell) {
		return IsDigit(cell[0]) && len(cell) < 32
	}
	return len(cell) <= subjectid.MaxBytes && !strings.Contains(cell, "@")
}

var errAliasList = errors.New("an alias cell may be a list: repeat the row for each alias. If " +
	"the cell is one id, use the Go or Python client instead of this command")

// AppendLiteral appends an alias cell as it is written, and the E.164 form of a number in a phone
// column. The error means that the cell may hide further aliases. The parts of a possible list are
// then appended too, although they may be the ids of strangers.
func (s *Reader) AppendLiteral(aliases []string, cell string) ([]string, error) {
	aliases = append(aliases, cell)
	if parts := possibleParts(strings.TrimSpace(cell)); len(parts) > 0 {
		return append(aliases, parts...), errAliasList
	}
	if !s.IsPhone || namesNobody(cell) {
		return aliases, nil
	}
	numbers, err := s.readAlias([]string{cell})
	return append(aliases, numbers...), err
}

// possibleParts returns the ids that a trimmed cell may list.
func possibleParts(cell string) []string {
	if !idlist.MayBeList(cell) || isUUID(strings.Trim(cell, "{}")) {
		return nil
	}

	parts, _ := idlist.Split(cell)
	if !strings.ContainsAny(cell, ",;") && isDamagedValue(cell, parts) {
		return nil // a placeholder such as [object Object]
	}
	return slices.DeleteFunc(append(parts, idlist.Pieces(cell)...), namesNobody)
}
