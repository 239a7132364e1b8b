package lists

import (
	"slices"
	"strings"
)

// columnIndex finds columns by name, ignoring case and surrounding whitespace.
type columnIndex map[string]int

func indexKey(name string) string { return strings.ToLower(strings.TrimSpace(name)) }

func indexColumns(header []string) columnIndex {
	index := make(columnIndex, len(header))
	for i, name := range slices.Backward(header) {
		index[indexKey(name)] = i
	}
	return index
}

// find returns the index of the first column with the given name, or -1.
func (c columnIndex) find(name string) int {
	if at, found := c[indexKey(name)]; found {
		return at
	}
	return -1
}

// answerIndex finds the user's answers to questions about a list's columns. It indexes each file's
// header, because scanning the header for every column's questions would take quadratic time.
type answerIndex struct {
	answers *Answers
	reader  *Reader
	columns []columnIndex   // by file, built lazily
	lists   []*answeredList // by file, built lazily
}

func newAnswerIndex(a *Answers, r *Reader) *answerIndex {
	return &answerIndex{
		answers: a,
		reader:  r,
		columns: make([]columnIndex, len(r.files)),
		lists:   make([]*answeredList, len(r.files)),
	}
}

// listsOf returns the user's stored answers for each input file that the question q may be about.
func (x *answerIndex) listsOf(q Question) []*answeredList {
	var lists []*answeredList
	for i, f := range x.reader.files {
		isAbout := q.File == "" || q.File == f.list || slices.Contains(q.Files, f.list)
		if !isAbout {
			continue
		}

		if x.columns[i] == nil {
			x.columns[i] = indexColumns(f.Header)
		}
		needsHeader := q.Column != TitleColumn && q.Column != NotesColumn
		if needsHeader && x.columns[i].find(q.Column) < 0 {
			continue
		}

		if x.lists[i] == nil {
			x.lists[i] = x.answers.listFor(x.reader.options.Permission, f.Header, f.about)
		}
		lists = append(lists, x.lists[i])
	}
	return lists
}
