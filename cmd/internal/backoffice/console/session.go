package console

import (
	"cmp"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/base64"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/client"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	idleTimeout   = 30 * time.Minute // since the last user action
	sessionLength = 12 * time.Hour
)

// session is an in-memory browser session, created by opening the console's link or by signing in.
type session struct {
	client *client.Client
	isOwn  bool   // the client is closed with the session
	name   string // caller name; empty if unknown, or without authentication
	// caller has the roles that the server last reported. They are nil if unknown.
	caller atomic.Pointer[consentv1.GetCallerResponse]
	*work
	began time.Time
	idle  *time.Timer     // expires the session, and later discards its saved state
	ended context.Context // done once the session has ended
	end   context.CancelFunc

	importsMutex sync.Mutex
	imports      int // running imports, which keep the client open
}

// work holds a user's form drafts and write results for one browser. It outlives an expired
// session, so that the user can resume after signing in again.
type work struct {
	seals    cipher.AEAD // encrypts the ids in URLs
	drafts   sync.Map    // maps a draftKey to url.Values
	outcomes sync.Map    // maps a request id to its *outcome
}

// sessions stores the sessions by id. The zero value is empty.
type sessions struct {
	mutex  sync.Mutex
	open   map[string]*session
	lapsed map[string]*session // expired sessions
}

// begin opens a session for a caller, and returns its id.
func (s *sessions) begin(
	c *client.Client, isOwn bool, caller *consentv1.GetCallerResponse,
) (id string) {
	id = rand.Text() + rand.Text()
	var key [32]byte
	rand.Read(key[:])
	block, _ := aes.NewCipher(key[:])               // can't fail for a 32-byte key
	seals, _ := cipher.NewGCMWithRandomNonce(block) // can't fail for AES
	ended, end := context.WithCancel(context.Background())
	next := &session{
		client: c,
		isOwn:  isOwn,
		name:   caller.GetName(),
		work:   &work{seals: seals},
		began:  time.Now(),
		ended:  ended,
		end:    end,
	}
	next.caller.Store(caller)

	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.open == nil {
		s.open, s.lapsed = map[string]*session{}, map[string]*session{}
	}
	next.idle = time.AfterFunc(idleTimeout, func() { s.lapse(id) })
	s.open[id] = next
	return id
}

// find returns an open session, or nil. If isClick is set, it resets the session's idle timer.
func (s *sessions) find(id string, isClick bool) *session {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	found := s.open[id]
	if found != nil && isClick {
		found.idle.Reset(min(idleTimeout, time.Until(found.began.Add(sessionLength))))
	}
	return found
}

// replace ends the browser's previous session. If the caller is definitely the same, the new
// session inherits its saved state.
func (s *sessions) replace(earlier, by string) {
	before := s.forget(earlier)
	s.mutex.Lock()
	defer s.mutex.Unlock()
	next := s.open[by]
	if before == nil || next == nil {
		return
	}

	areBothShared := !before.isOwn && !next.isOwn
	isSameCaller := next.name != "" && next.name == before.name
	if areBothShared || isSameCaller {
		next.work = before.work
	}
}

// lapse expires a session, and retains its saved state for another sessionLength.
func (s *sessions) lapse(id string) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if lapsed := s.open[id]; lapsed != nil {
		delete(s.open, id)
		lapsed.close()
		s.lapsed[id] = lapsed
		lapsed.idle = time.AfterFunc(sessionLength, func() { s.forget(id) })
	}
}

// lapsedBy returns the expired session with the given id, or nil.
func (s *sessions) lapsedBy(id string) *session {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.lapsed[id]
}

// forget ends and removes a session. It returns the session, or nil if there is none.
func (s *sessions) forget(id string) *session {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	found := cmp.Or(s.open[id], s.lapsed[id])
	delete(s.open, id)
	delete(s.lapsed, id)
	if found != nil {
		found.close()
	}
	return found
}

func (s *sessions) endAll() {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	for _, all := range []map[string]*session{s.open, s.lapsed} {
		for _, ended := range all {
			ended.close()
		}
		clear(all)
	}
}

func (s *session) close() {
	s.end()
	s.idle.Stop()
	s.countImport(0)
}

// countImport adds change (1 or -1) to the number of running imports. The client is closed once the
// session has ended and all imports have finished.
func (s *session) countImport(change int) {
	s.importsMutex.Lock()
	defer s.importsMutex.Unlock()
	if s.imports += change; s.isOwn && s.imports == 0 && s.ended.Err() != nil {
		s.client.Close()
	}
}

// seal encrypts a person's id for use in a URL. The key is specific to this caller and browser.
func (s *work) seal(id string) string {
	return base64.RawURLEncoding.EncodeToString(s.seals.Seal(nil, nil, []byte(id), nil))
}

// unseal decrypts an id that was encrypted by seal.
func (s *work) unseal(sealed string) (id string, ok bool) {
	text, err := base64.RawURLEncoding.DecodeString(sealed)
	if err != nil {
		return "", false
	}
	opened, err := s.seals.Open(nil, nil, text, nil)
	return string(opened), err == nil
}

// checkList is the key of neededRoles for checking a list, which precedes every import.
const checkList = "check"

// neededRoles lists the roles that grant access; any one suffices. Sections are keyed by the first
// segment of their path, and forms and operations by the last.
var neededRoles = map[string][]string{
	"lists":   {"read"},
	"people":  {"read"},
	"policy":  {"read", "policy", "operate"},
	"cluster": {"operate", "observe"},

	checkList:     {"check-only", "check"},
	recordAll:     {"record"},
	recordOptOuts: {"record", "refuse"},
	undoList:      {"record"},
	"try":         {"policy", "read"},

	actionWithdraw: {"record", "refuse", "forms"},
	"object":       {"record", "refuse", "forms"},
	actionProfile:  {"record", "refuse", "forms"},
	"restrict":     {"record", "refuse", "forms"},
	actionMove:     {"record"},
	"child":        {"record"},
	actionCorrect:  {"record"},
	"fact":         {"record"},
	"bounce":       {"record"},
	actionAgain:    {"record"},
	actionConfirm:  {"record"},
	actionErase:    {"erase", "erase-person"},
}

// may reports whether the caller is authorized for an entry of neededRoles. If the roles are
// unknown, it returns true, and leaves enforcement to the server.
func (s *session) may(name string) bool {
	needed, isLimited := neededRoles[name]
	roles := s.caller.Load().GetRoles()
	return !isLimited || roles == nil ||
		slices.ContainsFunc(needed, func(role string) bool { return slices.Contains(roles, role) })
}

// missingRolesError is returned for a page that the caller's roles don't cover. The caller needs
// one role of each element.
type missingRolesError [][]string

func (e missingRolesError) Error() string {
	var needed []string
	for _, roles := range e {
		needed = append(needed, strings.Join(roles, " or "))
	}
	return "this page requires the role " + strings.Join(needed, ", and the role ")
}

func (missingRolesError) Unwrap() error { return client.ErrPermissionDenied }

// checkRoles returns a missingRolesError if the caller may not open the requested page.
func (r *request) checkRoles() error {
	names := []string{r.section()}
	if last := path.Base(r.URL.Path); last != r.section() {
		names = append(names, last)
	}
	if r.URL.Path == "/lists" {
		names = append(names, checkList)
	}

	var missing missingRolesError
	for _, name := range names {
		if !r.session.may(name) {
			missing = append(missing, neededRoles[name])
		}
	}
	if missing != nil {
		return missing
	}
	return nil
}

// start returns the landing page for the caller's roles.
func (s *session) start() string {
	switch {
	// The roles of marketing staff.
	case s.may("people") && s.may(checkList) && !s.may(actionCorrect) && s.may(actionWithdraw):
		return "/lists"
	case s.may("people"):
		return "/people"
	case s.may("cluster"):
		return "/cluster"
	case s.may("policy"):
		return "/policy"
	default:
		// The caller may open no page. The error names the roles for importing a list.
		return "/lists"
	}
}

const (
	maxTries  = 5 // failed sign-ins allowed per address in each tryPeriod
	tryPeriod = time.Minute
)

// tries rate-limits sign-in attempts by remote address.
type tries struct {
	mutex sync.Mutex
	began time.Time
	count map[string]int
}

// begin reports whether another sign-in attempt from address is allowed.
func (t *tries) begin(address string) bool {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if time.Since(t.began) > tryPeriod {
		t.began, t.count = time.Now(), map[string]int{}
	}
	t.count[address]++
	return t.count[address] <= maxTries
}

func (t *tries) forget(address string) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	delete(t.count, address)
}
