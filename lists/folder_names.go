package lists

import (
	"io"
	"net/url"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// partition is a folder with a name such as status=unsubscribed. Spark, Athena and DuckDB leave
// that column out of the files below it.
type partition struct{ key, value string }

// hiveNull is the value of a partition whose rows have none.
const hiveNull = "__HIVE_DEFAULT_PARTITION__"

// parsePartition returns the column in the name of a folder, and false if there is none.
func parsePartition(folder string) (partition, bool) {
	key, value, found := strings.Cut(folder, "=")
	if value == hiveNull {
		value = ""
	}
	return partition{unescapeFolder(key), unescapeFolder(value)}, found && key != ""
}

// unescapeFolder decodes the characters that tools keep out of paths, such as %3A for a colon.
func unescapeFolder(text string) string {
	if plain, err := url.PathUnescape(text); err == nil {
		return plain
	}
	return text
}

// isAboutConsent reports whether a partition may say who agreed or who left. Others, such as
// dt=2025-01-02, only divide a table.
func (p partition) isAboutConsent(o *Options, t tool) bool {
	const answering = reachWords | subscribedWord | allowWord | wishWord | activeWord | endedWord |
		notWord
	role, _ := t.roleOf(p.key)
	_, isGiven := o.roleGiven(p.key)
	_, isBool := lookupBool(p.value)
	key := parseName(p.key)
	value := words().parse(p.value)

	switch {
	case isGiven, o.mapsColumn(p.key): // the caller has named the key
	case role.in(meaningfulRoles | 1<<rolePending), key.has(denialWords):
	case isBool && key.has(answering): // "calls=false"
	case value.unknown == 0 && value.has(denialWords): // "segment=unsubscribed"
	default:
		return false
	}
	return true
}

// mapsColumn reports whether the caller has mapped a field to the column with this name.
func (o *Options) mapsColumn(name string) bool {
	for _, mapped := range o.Columns {
		if foldName(mapped) == foldName(name) {
			return true
		}
	}
	return false
}

// addPartitions adds a column for each folder above the file that is a partition about consent.
func (f *file) addPartitions() {
	if f.options.SubjectsOnly || f.partitions != nil {
		return
	}

	tool := detectTool(f.header)
	for folder := range strings.SplitSeq(f.folder, "/") {
		p, isPartition := parsePartition(folder)
		if !isPartition || !p.isAboutConsent(f.options, tool) {
			continue
		}
		// A mapping needs a single column of that name.
		if f.options.mapsColumn(p.key) && len(indexesOf(f.header, p.key, foldName)) > 0 {
			continue
		}
		f.header = append(slices.Clip(f.header), p.key)
		f.partitions = append(f.partitions, p.value)
	}
}

// ownColumns returns the number of columns without those of partitions, which are the last ones.
func (f *file) ownColumns() int { return len(f.header) - len(f.partitions) }

// completeCells returns a cell for each column: the row's own, empty ones for those that it lacks,
// and the values of the partitions.
func (f *file) completeCells(cells []string) []string {
	cells = append(slices.Clip(cells), make([]string, f.ownColumns()-len(cells))...)
	return append(cells, f.partitions...)
}

// folderTitles returns the names of the folders above the file that aren't partitions. Each says
// what a file of that name says, except that an ambiguous opt-out is only a question.
func (f *file) folderTitles() []title {
	var titles []title
	for folder := range strings.SplitSeq(f.folder, "/") {
		if _, isPartition := parsePartition(folder); !isPartition && folder != "" {
			titles = append(titles, title{text: folder, isPartial: !isSureOptOut(folder)})
		}
	}
	return titles
}

// hasMeaningfulFolder reports whether a folder above the file may say something about its people.
func (f *file) hasMeaningfulFolder() bool {
	return len(f.partitions) > 0 || slices.ContainsFunc(f.folderTitles(),
		func(t title) bool { return statusOfTitle(t.text) != statusMissing })
}

// isBelowOptOuts reports whether a folder above the file is a partition about consent, or says that
// its people left.
func (f *file) isBelowOptOuts() bool {
	for folder := range strings.SplitSeq(f.folder, "/") {
		p, isPartition := parsePartition(folder)
		if isPartition && p.isAboutConsent(f.options, detectTool(f.header)) {
			return true
		}
	}
	return slices.ContainsFunc(f.folderTitles(),
		func(t title) bool { return statusOfTitle(t.text).isDenial() })
}

// placeBelow notes that files came from an entry of a folder or ZIP, which has this path there.
func placeBelow(entry string, files []*file) {
	folder, _ := path.Split(entry)
	for _, f := range files {
		f.folder = strings.TrimPrefix(folder, "./") + f.folder
	}
}

// foldersOfFolder returns the folders that apply to the files of a named folder, each with a slash
// at the end: its own name, and the opt-outs in its path.
func foldersOfFolder(folder string, o *Options) (string, error) {
	absolute, err := filepath.Abs(folder) // "." and ".." have names too
	if err != nil {
		return "", err
	}

	name := filepath.Base(absolute)
	_, isPartition := parsePartition(name)
	parent := filepath.Dir(filepath.Clean(folder))
	return optOutFolders(parent, isPartition, o) + meaningfulFolder(name, o), nil
}

// foldersOfFile returns the folders that apply to a named file, each with a slash at the end. A
// shell turns unsubscribed/* into the paths of single files.
func foldersOfFile(name string, o *Options) string {
	return optOutFolders(filepath.Dir(name), true, o)
}

// meaningfulFolder returns the name of a named folder or ZIP with a slash at the end, or "" if the
// name says nothing about the people in it.
func meaningfulFolder(name string, o *Options) string {
	p, isPartition := parsePartition(name)
	switch {
	case o.SubjectsOnly:
		return ""
	case isPartition && p.isAboutConsent(o, tool{}):
	case isPartition, !mayBeOptOut(name, o):
		return ""
	}
	return name + "/"
}

// isAboutContact reports whether the name of a folder has a word for an opt-out, a channel or a
// subscription. Other names, such as "failed" and "inactive", may describe the files.
func isAboutContact(name string) bool {
	const about = denialWords | reachWords | wishWord | allowWord | subscribedWord
	return words().parse(name).has(about) && !pipelineFolder.MatchString(name)
}

// pipelineFolder matches the usual folders of data pipelines that are also words for an opt-out.
var pipelineFolder = regexp.MustCompile(
	`(?i)(?:^|[^a-z])(?:invalid|cleaned|junk|dead.?letters?|on.?hold|objects)(?:$|[^a-z])`)

// optOutFolders returns the folders of a path that say that people left, each with a slash at the
// end. These are partitions, and the last other folder if the path leads to a part of a table. The
// remaining folders say nothing: they may be above the export, and must give no consent.
func optOutFolders(folders string, leadsToPart bool, o *Options) (found string) {
	if o.SubjectsOnly {
		return ""
	}

	for _, name := range slices.Backward(strings.Split(filepath.ToSlash(folders), "/")) {
		_, isPartition := parsePartition(name)
		isOptOutColumn := isPartition && statesOptOut(name, o)
		isOptOutTable := !isPartition && leadsToPart && mayBeOptOut(name, o) &&
			statusOfTitle(name).isDenial()
		if isOptOutColumn || isOptOutTable {
			found = name + "/" + found
		}
		leadsToPart = leadsToPart && isPartition
	}
	return found
}

// mayBeOptOut reports whether the name of a folder is an opt-out, or needs a question to tell.
func mayBeOptOut(name string, o *Options) bool {
	needsQuestion := isAboutContact(name) && statusOfTitle(name) != statusMissing &&
		!deniesOthers(name, o.channel())
	return isSureOptOut(name) || needsQuestion
}

// isSureOptOut reports whether the name of a folder can only be an opt-out, as "unsubscribed" and
// "do-not-mail" are. "inactive contacts" isn't.
func isSureOptOut(name string) bool {
	return isAboutContact(name) && statusOfTitle(name).isDenial() &&
		words().parse(name).has(denialWords|notWord)
}

// statesOptOut reports whether a partition says that its people left. It reads a list of one
// address below the partition, so that the rules for columns decide.
func statesOptOut(partition string, o *Options) bool {
	const list = "email\nsomebody@example.org\n"
	options := Options{
		Format: Auto, Permission: o.Permission, Policy: o.Policy, Now: o.Now,
		Statuses: o.Statuses, ColumnMeanings: o.ColumnMeanings,
	}
	sample := &file{
		folder: partition + "/", options: &options,
		open: func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(list)), nil },
	}
	if sample.inspect() != nil { // nothing in the list is about consent
		return false
	}

	hasLeft := false
	err := sample.eachRow(func(row Row) bool {
		hasLeft = slices.ContainsFunc(row.Events, isDenial)
		return false
	})
	return hasLeft || err != nil
}
