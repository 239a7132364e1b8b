package console

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"time"
	"uuid"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	maxUpload  = 512 << 20 // bytes, both compressed and uncompressed
	maxUploads = 4         // uploads held in memory
	maxChecks  = 10        // results kept per session
	maxNames   = 3         // file names shown in an upload's name
	resultTTL  = 30 * time.Minute
)

// listChecks holds the list checks of all sessions, oldest first. Its mutex also guards each
// check's fields.
type listChecks struct {
	mutex sync.Mutex
	all   []*listCheck
}

// listCheck is a read-only comparison of a list with the records.
type listCheck struct {
	id     string
	path   string // URL path of the check's page
	owner  *session
	stop   context.CancelFunc // nil unless the list is being received or checked
	next   string             // redirect target once the task has finished
	task   string             // recordAll, recordOptOuts, undoList, or "" for a check
	undoes uint64             // number of the import to undo, if this only tracks an undo
	// The expiry timer evicts the check. Calling unwatch cancels the cleanup that runs when the
	// session ends.
	expiry  *time.Timer
	unwatch func() bool

	upload
	list    *lists.Reader  // nil if the list couldn't be opened
	choices []lists.Choice // questions about the list's columns and values
	rows    int            // rows processed so far
	done    float64        // progress, from 0 to 1
	result  *listResult    // result of the last run that wasn't canceled
	err     error          // error from the last run that wasn't canceled, or errUnchecked
	asked   formSource     // of the last run that wasn't canceled, even if the answers have changed

	recorded []*recordedList // imports of this list, oldest first
	preview  *listPreview    // a preview that hasn't been shown yet, or nil
}

// formSource is the part of a check's outcome that determines the questions of its form.
type formSource struct {
	lists            []*checkedList
	overridesRecords bool // see listResult
	err              error
}

// errUnchecked is the error of a list whose answers were rejected, or whose check was stopped.
var errUnchecked = errors.New("the list hasn't been checked with these answers")

// upload is an uploaded list with its options.
type upload struct {
	files        []lists.MemoryFile // nil after eviction
	name         string             // display name
	fileName     string             // name of the first file, without its extension
	options      lists.Options      // options.Lists contains the per-list overrides
	lists        []string           // list names, in form order
	notice       uint32             // suggested notice version for a multi-file upload
	similarGoods bool
	newIDs       bool              // the user vouches for the format of the ids
	oldOptOuts   bool              // see listaudit.Options.OldOptOuts
	given        map[string]string // the user's answers, keyed by form field
	revision     int               // number of times that the user has sent answers
	hasAnswers   bool              // the user has answered the questions of a result
	// columns maps a list to its candidate id columns, if the id column is ambiguous.
	columns map[string][]string

	rejected   map[string]rejectedFields // by list; empty if all answers are valid
	isExtended bool                      // the first list's answers apply to the lists like it
}

// isFor reports whether the permission's channel is of one of the given kinds.
func (u *upload) isFor(kinds ...event.ChannelKind) bool {
	p := u.options.Policy.Permission(u.options.Permission)
	return p != nil && slices.Contains(kinds, p.Kind)
}

// addList adds a list to the form, unless it is already there.
func (u *upload) addList(name string) {
	if !slices.Contains(u.lists, name) {
		u.lists = append(u.lists, name)
	}
}

// setColumns sets a list's candidate id columns.
func (u *upload) setColumns(list string, columns []string) {
	known := map[string][]string{} // copy on write: pages may still read the old map
	maps.Copy(known, u.columns)
	known[list] = columns
	u.columns = known
}

var (
	errOwnListRuns = &mistakeError{
		"Another list of yours is being checked: wait for it, or stop it",
		"Eine andere Liste von Ihnen wird gerade geprüft: bitte abwarten oder abbrechen",
	}
	errListsRun = &mistakeError{
		"Others are checking lists at the moment: try again in a few minutes",
		"Andere prüfen gerade Listen: bitte in ein paar Minuten noch einmal versuchen",
	}
	errListForgotten = &mistakeError{
		"The list isn't in memory any more: choose the file again",
		"Die Liste ist nicht mehr im Speicher: bitte die Datei noch einmal wählen",
	}
)

// reserve marks a check as running, and registers it if it is new. It returns a cancelable child of
// parent. Callers pass the session's context, except for imports and undos.
func (l *listChecks) reserve(parent context.Context, c *listCheck) (context.Context, error) {
	l.mutex.Lock()
	defer l.mutex.Unlock()

	if err := l.makeRoom(c); err != nil {
		return nil, err
	}
	if !slices.Contains(l.all, c) {
		l.register(c)
	}

	c.expiry.Stop()
	ctx, stop := context.WithCancel(parent)
	c.stop = stop
	c.task = ""
	return ctx, nil
}

// makeRoom returns an error if c can't run now. If too many uploads are in memory, it evicts the
// files of the oldest idle upload. The caller holds the mutex.
func (l *listChecks) makeRoom(c *listCheck) error {
	held := 0
	for _, other := range l.all {
		isRunning := other.stop != nil
		if isRunning && other.owner.work == c.owner.work {
			return errOwnListRuns
		}
		if other != c && (isRunning || other.files != nil) {
			held++
		}
	}
	if held < maxUploads {
		return nil
	}

	oldest := slices.IndexFunc(l.all, func(other *listCheck) bool {
		return other != c && other.stop == nil && other.files != nil
	})
	if oldest < 0 {
		return errListsRun
	}
	l.all[oldest].files, l.all[oldest].list = nil, nil
	return nil
}

// register adds a new check, and starts its eviction timer. The caller holds the mutex.
func (l *listChecks) register(c *listCheck) {
	l.all = append(l.all, c)
	c.unwatch = l.watch(c)
	c.expiry = time.AfterFunc(resultTTL, func() {
		l.update(func() {
			// Keep the check if it started running again while the timer waited for the mutex.
			if c.stop == nil {
				l.remove(c)
			}
		})
	})
}

// release marks a check as no longer running, and stores its result or error. The check is evicted
// when the resultTTL timeout expires, or immediately if it has nothing to show.
func (l *listChecks) release(c *listCheck, result *listResult, err error) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	c.stop()
	c.stop = nil
	if result != nil || err != nil {
		c.result, c.err = result, err
	}
	if c.owner.ended.Err() != nil {
		l.detachSession(c)
		return
	}
	if c.result == nil && c.err == nil && len(c.recorded) == 0 {
		l.remove(c)
		return
	}
	c.expiry.Reset(resultTTL)
	if own := l.of(c.owner); len(own) > maxChecks {
		l.remove(own[0])
	}
}

// detachSession cleans up a check whose session has ended. An import continues, and its outcome is
// kept for the caller's next session. The caller holds the mutex.
func (l *listChecks) detachSession(c *listCheck) {
	switch {
	case c.stop != nil && c.task == "":
		c.stop() // l.release removes the check once it has stopped
	case c.stop != nil:
	case len(c.recorded) == 0:
		l.remove(c)
	default:
		c.files, c.list, c.result, c.choices, c.preview = nil, nil, nil, nil, nil
		c.asked = formSource{}
		c.expiry.Reset(sessionLength)
	}
}

// watch arranges for leave to be called when the check's session ends.
func (l *listChecks) watch(c *listCheck) (stop func() bool) {
	return context.AfterFunc(c.owner.ended, func() { l.update(func() { l.detachSession(c) }) })
}

// remove removes a check. The caller holds the mutex.
func (l *listChecks) remove(c *listCheck) {
	l.all = slices.DeleteFunc(l.all, func(other *listCheck) bool { return other == c })
	c.expiry.Stop()
	c.unwatch()
}

func (l *listChecks) isRunning(c *listCheck) bool {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return c.stop != nil
}

// snapshot returns a copy of a check. The upload of a reserved check doesn't change.
func (l *listChecks) snapshot(c *listCheck) listCheck {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return *c
}

// update calls change with the mutex held.
func (l *listChecks) update(change func()) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	change()
}

// of returns a session's checks, oldest first. It adopts imports that outlived the caller's
// previous session. The caller holds the mutex.
func (l *listChecks) of(owner *session) (own []*listCheck) {
	for _, c := range l.all {
		// detachSession runs asynchronously, so it may not have removed such a check yet.
		isAbandoned := c.owner != owner && c.stop == nil && len(c.recorded) == 0
		if c.owner.work != owner.work || isAbandoned {
			continue
		}
		if own = append(own, c); c.owner != owner && c.stop == nil && owner.ended.Err() == nil {
			c.unwatch()
			c.owner = owner
			c.unwatch = l.watch(c)
		}
	}
	return own
}

// aboutList returns a handler that looks up the listCheck named in the URL and calls p. It passes a
// copy taken under the mutex, and a pointer to the shared value.
func aboutList(p func(r *request, now listCheck, c *listCheck) error) page {
	return func(r *request) error {
		id, _ := r.session.unseal(r.PathValue("check"))
		var now listCheck
		var c *listCheck
		r.console.checks.update(func() {
			for _, own := range r.console.checks.of(r.session) {
				if "list "+own.id == id {
					now, c = *own, own
				}
			}
		})
		if c == nil {
			return errNotFound
		}

		// Slow work runs in the background, so these pages needn't wait long for the server.
		ctx, cancel := context.WithTimeout(r.Context(), r.console.o.AnswerTimeout)
		defer cancel()
		r.Request = r.WithContext(ctx)
		return p(r, now, c)
	}
}

// listsData is the template data for the upload page.
type listsData struct {
	Words  *people.Renderer
	Checks []listLink // newest first

	Given        url.Values // the submitted form, if it was rejected
	Wrong, Field string     // the validation error, and the name of its field
}

type listLink struct {
	Path, Name string
	Running    bool
}

// showLists shows the upload form, with an optional validation error about r.PostForm.
func (r *request) showLists(status int, wrong string) error {
	if _, err := r.document(0); err != nil {
		return err
	}
	data := listsData{Words: r.words(0), Given: r.PostForm, Wrong: wrong}
	if wrong != "" {
		data.Field = cmp.Or(r.wrong, "file")
	}
	if len(data.Words.Permissions()) == 0 {
		return consent.ErrUnknownVersion
	}
	r.console.checks.update(func() {
		for _, c := range slices.Backward(r.console.checks.of(r.session)) {
			if c.name != "" { // the upload is complete
				data.Checks = append(data.Checks, listLink{c.path, c.name, c.stop != nil})
			}
		}
	})
	return r.render(status, "lists", data)
}

// newListCheck returns an empty check owned by the current session.
func (r *request) newListCheck() *listCheck {
	id := uuid.New().String()
	path := "/lists/" + r.session.seal("list "+id)
	return &listCheck{id: id, owner: r.session, path: path, next: path}
}

// uploadList receives a list and starts its check.
func uploadList(r *request) error {
	c := r.newListCheck()
	ctx, err := r.console.checks.reserve(r.session.ended, c)
	if err == nil {
		var received upload
		if received, err = r.receiveList(); err != nil {
			r.console.checks.release(c, nil, nil)
		}
		r.console.checks.update(func() { c.upload = received })
	}
	if mistake, found := errors.AsType[*mistakeError](err); found {
		return r.showLists(http.StatusBadRequest, mistake[r.language])
	}
	if err != nil {
		return err
	}
	go r.console.check(ctx, c)
	return r.redirect(c.path + "/running")
}

// receiveList parses the upload form into r.PostForm, and returns the files and their options.
func (r *request) receiveList() (upload, error) {
	form, files, err := readUpload(r.Request, maxUpload)
	r.PostForm = form
	if err != nil {
		return upload{}, err
	}
	if len(files) == 0 {
		return upload{}, errNoList
	}

	u := upload{
		files:        files,
		name:         nameOfUpload(files),
		fileName:     strings.TrimSuffix(files[0].Name, path.Ext(files[0].Name)),
		similarGoods: form.Get("similar_goods") == "yes",
	}
	u.options = lists.Options{
		Format:       lists.Auto,
		Permission:   form.Get("permission"),
		MaxUnpacked:  maxUpload,
		Answers:      &lists.Answers{},
		Undecided:    true,
		Country:      r.console.o.Country,
		Zone:         r.console.listZone,
		ManyTexts:    true,
		Policy:       r.words(0).Policy(),
		IgnoreBought: true,
	}

	// If the form doesn't say where the list came from, treat it as a purchased list, whose
	// consents are ignored.
	origin := form.Get("format")
	u.options.DenialsOnly = origin != "auto"
	if origin != "auto" && origin != "records" {
		u.options.Method = consentv1.Method_METHOD_BOUGHT_LIST
	}

	if pol := u.options.Policy; pol != nil && pol.Permission(u.options.Permission) == nil {
		return upload{}, r.mistake("permission", "The policy no longer has this: choose again",
			"Das steht nicht mehr in den Regeln: bitte neu wählen")
	}
	if rejected := r.setListOptions(&u.options, form, ""); len(rejected) > 0 {
		name := slices.Min(slices.Collect(maps.Keys(rejected)))
		return upload{}, r.mistake(name, fieldProblems[name][0], fieldProblems[name][1])
	}

	// With several files, the notice version may not apply to all of them. Keep it as a suggestion
	// instead of applying it.
	if len(files) > 1 {
		u.notice = u.options.NoticeVersion
		u.options.NoticeVersion = 0
	}
	return u, nil
}

// nameOfUpload returns an upload's display name, which lists up to maxNames file names.
func nameOfUpload(files []lists.MemoryFile) string {
	var names []string
	for _, file := range files[:min(len(files), maxNames)] {
		names = append(names, file.Name)
	}

	name := strings.Join(names, ", ")
	if len(files) > maxNames {
		name += " …"
	}
	return name
}

var (
	errNoList = &mistakeError{
		"Choose the file with the list, then send the form",
		"Bitte erst die Datei mit der Liste wählen und dann das Formular senden",
	}
	errListCut = &mistakeError{
		"The list didn't arrive completely: send it again",
		"Die Liste kam nicht vollständig an: bitte noch einmal senden",
	}
	errListTooLarge = &mistakeError{
		"The list has more than 512 MB: split it",
		"Die Liste hat mehr als 512 MB: bitte teilen",
	}
)
