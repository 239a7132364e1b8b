package recordcmd

import (
	"cmp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
	"uuid"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/timeflag"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// defaultZone describes the default of --timezone.
const defaultZone = "UTC for a date; a time of day needs a zone, except in an opt-out"

// recordFlags holds the flags for the record subcommands.
type recordFlags struct {
	at            timeflag.Instant
	noticeVersion uint32
	method        cli.Method
	source, proof string
	explicit      bool
	marketing     bool
	all           bool
	requestID     string
	dryRun        bool
	everywhere    bool
	consentsOnly  bool
	strict        bool
	unlinks       []string // ids whose links to the subject are retracted
	times         timeflag.TimeParser
}

// add registers only the flags that apply to the verb's event kind, so that others are rejected.
func (f *recordFlags) add(cmd *cobra.Command, v verb) {
	flags := cmd.Flags()
	flags.Func("at", "`time` of the event, such as 2026-01-10T09:00:00+01:00 or "+
		"2026-01-10 (default: now)", f.at.Set)
	f.times.AddFlag(flags, defaultZone)
	flags.Uint32Var(&f.noticeVersion, "notice-version", 0, "version of the notice that was shown")
	flags.Func("method",
		"collection `method`: "+
			strings.Join(cli.EnumNames(consentv1.Method(0).Descriptor()), ", "), f.method.Set)
	flags.StringVar(&f.source, "source", "", "source of the event, such as checkout")
	flags.StringVar(&f.proof, "proof", "",
		"reference to the proof, such as forms/8812; must be unique per consent and contain no "+
			"personal data")
	f.addWrite(flags)
	flags.BoolVar(&f.strict, "strict", false,
		"exit with code 4 if the event uses a name that the policy doesn't define; always on for "+
			"blocking events")

	if v.scope != permissionsOnly && v.scope != otherIDs {
		flags.BoolVar(&f.all, "all", false, "apply to all permissions")
	}
	if v.scope == wholeSubject { // accepted, but redundant
		flags.Lookup("all").Hidden = true
	}

	switch v.kind {
	case consentv1.EventKind_EVENT_KIND_WITHDRAWN:
		flags.BoolVar(&f.consentsOnly, "consents-only", false,
			"withdraw all consents, without objecting to uses on other legal bases")
	case consentv1.EventKind_EVENT_KIND_GRANTED:
		flags.BoolVar(&f.explicit, "explicit", false,
			"mark the consent as explicit (Art. 9(2)(a), 22(2)(c) GDPR)")
	case consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED:
		flags.BoolVar(&f.marketing, "marketing", false,
			"lift only an objection to direct marketing; same as objection=marketing (default: "+
				"all kinds)")
	case consentv1.EventKind_EVENT_KIND_OBJECTED:
		flags.BoolVar(&f.marketing, "marketing", false,
			"object only to direct marketing; same as objection=marketing (default: all kinds)")
	}
}

// addWrite registers the flags common to all writes.
func (f *recordFlags) addWrite(flags *pflag.FlagSet) {
	flags.StringVar(&f.requestID, "request-id", "",
		"UUIDv7 that makes the write idempotent; reuse this idempotency key when you retry")
	flags.BoolVar(&f.dryRun, "dry-run", false, "show what would change, without writing")
	flags.BoolVar(&f.everywhere, "everywhere", false,
		"wait until the event is in effect on every server; can exceed --timeout by up to the "+
			"staleness bound")
}

// event returns the event that the arguments and flags describe.
func (f *recordFlags) event(v verb, args []string) (*consentv1.Event, error) {
	ev := f.newEvent(v, args[0])
	if v.scope == otherIDs {
		return ev, f.setLinked(ev, args[1:])
	}

	for _, arg := range args[1:] {
		if err := f.addArgument(ev, v, arg); err != nil {
			return nil, err
		}
	}
	if err := cmp.Or(f.setTime(ev), f.checkScope(v, ev)); err != nil {
		return nil, err
	}
	if f.all && v.scope == anyScope {
		ev.Scope = &consentv1.Scope{Everything: true}
	}

	// An undated sale is assumed to be from today, unless --source attributes it to another system.
	facts := ev.GetAttributes()
	isUndatedSale := facts.GetAddressFromSale() && facts.LastSale == nil && ev.OccurredAt == nil
	if isUndatedSale && f.source == "" {
		ev.SaleDayAssumed = true
	}
	return ev, nil
}

// newEvent builds an event from the proof, terms and objection flags.
func (f *recordFlags) newEvent(v verb, subject string) *consentv1.Event {
	ev := &consentv1.Event{Subject: subject, Kind: v.kind}

	evidence := &consentv1.Evidence{
		NoticeVersion: f.noticeVersion,
		Method:        consentv1.Method(f.method),
		Source:        f.source,
		Reference:     f.proof,
	}
	if isEmpty := proto.Size(evidence) == 0; !isEmpty {
		ev.Evidence = evidence
	}

	if f.explicit {
		ev.Terms = &consentv1.GrantTerms{Explicit: true}
	}
	if f.marketing {
		ev.Objection = consentv1.ObjectionKind_OBJECTION_KIND_MARKETING
	}
	return ev
}

// setLinked sets a link event's linked ids and timestamp.
func (f *recordFlags) setLinked(ev *consentv1.Event, ids []string) error {
	switch {
	case len(ids) == 0:
		return cli.UsageErrorf("expected the other ids of the person, such as anna@example.com")
	case slices.Contains(ids, ev.GetSubject()):
		return cli.UsageErrorf("can't link an id to itself: remove the duplicate id")
	}

	ev.Linked = ids
	return cmp.Or(cli.CheckFurtherIDs(ids), f.setTime(ev))
}

// addArgument applies one argument to event: either a detail, such as country=DE, or a
// comma-separated list of permissions.
func (f *recordFlags) addArgument(ev *consentv1.Event, v verb, arg string) error {
	if key, value, isDetail := strings.Cut(arg, "="); isDetail {
		return f.setDetail(ev, v, key, value)
	}

	for text := range strings.SplitSeq(strings.Trim(arg, ","), ",") {
		name, err := permissionName(text)
		if err != nil {
			return err
		}
		ev.Scope = cmp.Or(ev.Scope, &consentv1.Scope{})
		ev.Scope.Permissions = append(ev.Scope.Permissions, name)
	}
	return nil
}

// permissionName converts a permission to lower case, as in policies. It refuses invalid names,
// such as a misplaced subject.
func permissionName(arg string) (string, error) {
	if !utf8.ValidString(arg) {
		return arg, nil // gRPC reports invalid UTF-8 when the request is sent
	}
	name := strings.ToLower(arg)
	remedy := "use a name such as newsletter/email"
	switch {
	case event.ValidPermission(name) == nil:
		return name, nil
	case strings.Contains(arg, "@"):
		return "", cli.UsageErrorf("an email address is in the place of a permission: specify " +
			"one id, followed by permissions, such as newsletter/email")
	case strings.Contains(arg, ":"):
		remedy = `put quotes around a date with its time, such as --at "2026-01-10 09:00"`
	}
	return "", cli.UsageErrorf("invalid permission %q: %s", arg, remedy)
}

// setTime sets the event's time from --at. It rejects a future time, except for a blocking event,
// for which the server substitutes the current time.
func (f *recordFlags) setTime(ev *consentv1.Event) error {
	if f.at.IsZero() {
		return nil
	}

	facts := ev.GetAttributes()
	revokes := facts != nil && facts.GuardianAuthorised != nil && !facts.GetGuardianAuthorised()
	rounding := timeflag.EarliestTime
	switch {
	case timeflag.IsDenial(ev) || revokes:
		rounding = timeflag.LatestTime
	case people.EventOf(ev).MayAllow():
		if err := f.times.RequireZone(f.at); err != nil {
			return err
		}
	}
	at := f.times.Parse("--at ", f.at, rounding)

	const day = 24 * time.Hour
	switch ahead := time.Until(at); {
	case revokes && ahead > 0 && ahead <= day:
		return nil // the date is today, so the current time is used
	case ahead > 0 && facts != nil:
		return cli.UsageErrorf("--at %s is in the future%s: attribute changes can't be "+
			"scheduled, so record them when they take effect", cli.TimeText(at), f.times.ZoneHint())
	case ahead > 0 && !timeflag.IsDenial(ev):
		return cli.UsageErrorf("--at %s is in the future%s: omit it. For a consent that starts "+
			"later, set valid_from=TIME", cli.TimeText(at), f.times.ZoneHint())
	case facts != nil && isJustNow(at):
		// --at has only second precision. Use the exact time, so that the attributes don't sort
		// before events that were recorded a moment ago.
		at = time.Now()
	}
	ev.OccurredAt = timestamppb.New(at)
	return nil
}

// isJustNow reports whether a time looks like --at "$(date -Is)". Truncation loses up to a second,
// and starting the command may take another.
func isJustNow(at time.Time) bool {
	return at.Nanosecond() == 0 && time.Since(at) < 2*time.Second
}

// checkScope validates the event's scope, so that a forgotten argument can't make it apply to all
// permissions.
func (f *recordFlags) checkScope(v verb, ev *consentv1.Event) error {
	scoped := ev.GetScope() != nil
	setsFacts := v.kind == consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET
	if facts := ev.GetAttributes(); facts != nil && scoped {
		guardianOnly := &consentv1.Attributes{GuardianAuthorised: facts.GuardianAuthorised}
		if facts.GuardianAuthorised != nil && proto.Equal(facts, guardianOnly) {
			return nil
		}
		return cli.UsageErrorf("only guardian_authorised can apply to single permissions: record " +
			"other attributes in a separate command, without permissions")
	}

	switch {
	case v.scope == wholeSubject && scoped:
		return cli.UsageErrorf("record %s applies to the whole person: remove the permissions, "+
			"purposes and channels", v.name)
	case setsFacts && ev.GetAttributes() == nil:
		return cli.UsageErrorf(
			"expected attributes such as relationship=customer; available: %s",
			strings.Join(detailKeys(v), ", "),
		)
	case v.scope == permissionsOnly && len(ev.GetScope().GetPermissions()) == 0:
		return cli.UsageErrorf("expected one or more permissions, such as newsletter/email")
	case f.consentsOnly && f.all:
		return cli.UsageErrorf("--all and --consents-only can't be combined")
	case f.consentsOnly && f.requestID != "":
		return cli.UsageErrorf("--consents-only can't be combined with --request-id: the command " +
			"is safe to retry without a request id")
	case f.consentsOnly && scoped:
		return cli.UsageErrorf("--consents-only can't be combined with a list of permissions")
	case f.consentsOnly:
		return nil
	case v.scope == anyScope && !scoped && !f.all:
		return cli.UsageErrorf("expected one or more permissions, such as newsletter/email, or " +
			"--all")
	case v.scope == anyScope && scoped && f.all:
		return cli.UsageErrorf("--all can't be combined with a list of permissions")
	}
	return nil
}

func (f *recordFlags) waitFor() consentv1.WaitFor {
	if f.everywhere {
		return consentv1.WaitFor_WAIT_FOR_EVERYWHERE
	}
	return consentv1.WaitFor_WAIT_FOR_UNSPECIFIED
}

// id validates and returns --request-id. If it is empty, the SDK generates an id.
func (f *recordFlags) id() (string, error) {
	if f.requestID == "" {
		return "", nil
	}
	id, err := uuid.Parse(f.requestID)
	if err != nil || !backend.RequestID(id).HasTime() {
		return "", cli.UsageErrorf("invalid --request-id %q: must be a UUIDv7", f.requestID)
	}
	return id.String(), nil
}
