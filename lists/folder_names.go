package lists

import (
	"context"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/table"
	"github.com/consentd/consentd/internal/table/colname"
)

// partition is a folder with a name such as status=unsubscribed. Spark, Athena and DuckDB leave
// that column out of the files below it.
type partition struct{ key, value string }

// hiveNull is Hive's partition value for NULL.
const hiveNull = "__HIVE_DEFAULT_PARTITION__"

// parsePartition parses a key=value directory name. It returns false for other names.
func parsePartition(folder string) (partition, bool) {
	key, value, found := strings.Cut(folder, "=")
	if value == hiveNull {
		value = ""
	}
	return partition{unescapeFolder(key), unescapeFolder(value)}, found && key != ""
}

// unescapeFolder decodes percent-encoding in a directory name, such as %3A for a colon.
func unescapeFolder(text string) string {
	if plain, err := url.PathUnescape(text); err == nil {
		return plain
	}
	return text
}

// isAboutConsent reports whether a partition may indicate a consent or opt-out. Partitions such as
// dt=2025-01-02 only split the table.
func (p partition) isAboutConsent(o *Options, t tool) bool {
	const answering = reachWords | subscribedWord | allowWord | wishWord | activeWord | endedWord |
		notWord
	role, _ := t.roleOf(p.key)
	_, isGiven := o.roleGiven(p.key)
	_, isBool := lookupBool(p.value)
	key := parseName(p.key)
	value := words().parse(p.value)

	switch {
	case isGiven, o.mapsColumn(p.key): // the options refer to this key as a column
	case role.in(meaningfulRoles | 1<<rolePending), key.has(denialWords):
	case isBool && key.has(answering): // e.g. calls=false
	case value.unknown == 0 && value.has(denialWords): // e.g. segment=unsubscribed
	default:
		return false
	}
	return true
}

// mapsColumn reports whether the caller has mapped a field to the column with this name.
func (o *Options) mapsColumn(name string) bool {
	for _, mapped := range o.Columns {
		if colname.Fold(mapped) == colname.Fold(name) {
			return true
		}
	}
	return false
}

// addPartitions adds a column for each consent-related partition directory in the file's path.
func (f *file) addPartitions() {
	if f.options.SubjectsOnly || f.partitions != nil {
		return
	}

	tool := detectTool(f.Header)
	for folder := range strings.SplitSeq(f.Folder, "/") {
		p, isPartition := parsePartition(folder)
		if !isPartition || !p.isAboutConsent(f.options, tool) {
			continue
		}
		// Don't add a duplicate of a mapped column, which would make the mapping ambiguous.
		if f.options.mapsColumn(p.key) && len(table.IndexesOf(f.Header, p.key, colname.Fold)) > 0 {
			continue
		}
		f.Header = append(slices.Clip(f.Header), p.key)
		f.partitions = append(f.partitions, p.value)
	}
}

// ownColumns returns the number of columns, excluding the trailing partition columns.
func (f *file) ownColumns() int { return len(f.Header) - len(f.partitions) }

// completeCells pads a short row with empty cells, and appends the partition values.
func (f *file) completeCells(cells []string) []string {
	return append(table.PadCells(cells, f.ownColumns()), f.partitions...)
}

// folderTitles returns the names of the file's parent directories, except key=value partitions.
// Like a file name, each may imply a status for the rows, as "unsubscribed" does. A name that only
// might mean an opt-out is left for the user to classify.
func (f *file) folderTitles() []title {
	var titles []title
	for folder := range strings.SplitSeq(f.Folder, "/") {
		if _, isPartition := parsePartition(folder); !isPartition && folder != "" {
			titles = append(titles, title{text: folder, isPartial: !isSureOptOut(folder)})
		}
	}
	return titles
}

// hasMeaningfulFolder reports whether a parent directory may imply a subscription status.
func (f *file) hasMeaningfulFolder() bool {
	return len(f.partitions) > 0 || slices.ContainsFunc(f.folderTitles(),
		func(t title) bool { return statusOfTitle(t.text) != statusMissing })
}

// isBelowOptOuts reports whether the file is inside a directory named like an opt-out, such as
// "unsubscribed", or a key=value directory about consent, such as "status=unsubscribed".
func (f *file) isBelowOptOuts() bool {
	for folder := range strings.SplitSeq(f.Folder, "/") {
		p, isPartition := parsePartition(folder)
		if isPartition && p.isAboutConsent(f.options, detectTool(f.Header)) {
			return true
		}
	}
	return slices.ContainsFunc(f.folderTitles(),
		func(t title) bool { return statusOfTitle(t.text).isDenial() })
}

// foldersOfFolder returns the parts of a directory's path that may imply a subscription status for
// its files, such as "unsubscribed/". These are the parents that indicate an opt-out, then the
// directory itself if its name is relevant. Each name ends with a slash.
func foldersOfFolder(folder string, o *Options) (string, error) {
	absolute, err := filepath.Abs(folder) // resolves "." and ".."
	if err != nil {
		return "", err
	}

	name := filepath.Base(absolute)
	_, isPartition := parsePartition(name)
	parent := filepath.Dir(filepath.Clean(folder))
	return optOutFolders(parent, isPartition, o) + meaningfulFolder(name, o), nil
}

// foldersOfFile returns the directory names that apply to a file argument, each with a trailing
// slash. They matter because a shell expands unsubscribed/* into individual files.
func foldersOfFile(name string, o *Options) string {
	return optOutFolders(filepath.Dir(name), true, o)
}

// meaningfulFolder returns the name of a directory or ZIP argument with a trailing slash, or "" if
// the name implies no subscription status.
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

// isAboutContact reports whether a directory name mentions an opt-out, a channel or a subscription.
// Names such as "failed" and "inactive" don't count, because they may describe the files rather
// than the people.
func isAboutContact(name string) bool {
	const about = denialWords | reachWords | wishWord | allowWord | subscribedWord
	return words().parse(name).has(about) && !pipelineFolder.MatchString(name)
}

// pipelineFolder matches common data pipeline directories whose names are also opt-out keywords.
var pipelineFolder = regexp.MustCompile(
	`(?i)(?:^|[^a-z])(?:invalid|cleaned|junk|dead.?letters?|on.?hold|objects)(?:$|[^a-z])`)

// optOutFolders returns the directories in a path that indicate an opt-out, each with a trailing
// slash. It considers every key=value directory. If the path is the parent of a file or partition
// (leadsToPart), it also considers the innermost ordinary directory. Other directories may be
// unrelated to the export, and are ignored. The result never implies consent.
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

// mayBeOptOut reports whether a directory name is a clear or possible opt-out.
func mayBeOptOut(name string, o *Options) bool {
	needsQuestion := isAboutContact(name) && statusOfTitle(name) != statusMissing &&
		!deniesOthers(name, o.channel())
	return isSureOptOut(name) || needsQuestion
}

// isSureOptOut reports whether a directory name is an unambiguous opt-out, such as "unsubscribed"
// or "do-not-mail", but not "inactive contacts".
func isSureOptOut(name string) bool {
	return isAboutContact(name) && statusOfTitle(name).isDenial() &&
		words().parse(name).has(denialWords|notWord)
}

// statesOptOut reports whether a key=value directory name, such as status=unsubscribed, means an
// opt-out. To interpret it exactly like a column, it parses a fake one-row list in that directory.
func statesOptOut(partition string, o *Options) bool {
	const list = "email\nsomebody@example.org\n"
	options := Options{
		Format:         Auto,
		Permission:     o.Permission,
		Policy:         o.Policy,
		Now:            o.Now,
		Statuses:       o.Statuses,
		ColumnMeanings: o.ColumnMeanings,
	}
	files, _ := new(table.Input).Memory(context.Background(), "", []byte(list)) // plain text
	sample := &file{File: *files[0], options: &options}
	sample.Folder = partition + "/"
	if sample.inspectFormat() != nil || sample.inspectLayout() != nil {
		return false // the partition isn't about consent
	}

	hasLeft := false
	err := sample.eachRow(func(row Row) bool {
		hasLeft = slices.ContainsFunc(row.Events, isDenial)
		return false
	})
	return hasLeft || err != nil
}
