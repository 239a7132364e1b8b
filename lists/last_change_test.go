package lists

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testrapid"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"pgregory.net/rapid"
)

// tableOptions returns the options for a table of ids, with mappings such as "granted_at=since".
func tableOptions(at time.Time, mappings ...string) Options {
	o := Options{Format: Auto, Permission: "reco", Zone: time.UTC, At: at, Now: now}
	if len(mappings) > 0 {
		o.Format = CSV
		o.Columns = map[string]string{}
	}
	for _, mapping := range mappings {
		field, name, _ := strings.Cut(mapping, "=")
		o.Columns[field] = name
	}
	return o
}

// describeEvents returns a row's events and their dates, or the error reason if the row is invalid.
func describeEvents(row Row) string {
	if row.Err != nil {
		return outcome(row)
	}

	var texts []string
	for _, e := range row.Events {
		text := enumName(e.Kind, "EVENT_KIND_") + e.OccurredAt.AsTime().Format(" 2006-01-02")
		if e.Undated {
			text += " undated"
		}
		texts = append(texts, text)
	}
	return strings.Join(texts, "; ")
}

func TestLastChange(t *testing.T) {
	exported := time.Date(2026, 5, 1, 0, 0, 0, 0, time.UTC)
	plain := tableOptions(time.Time{})
	withAt := tableOptions(exported)
	mapped := tableOptions(time.Time{}, "granted_at=updated_at")
	mappedSince := tableOptions(time.Time{}, "granted_at=since")
	mappedProof := tableOptions(time.Time{}, "proof=user_id")
	proofWithAt := tableOptions(exported, "proof=user_id")

	isNew, granted, confirmed := withAt, withAt, withAt
	isNew.NewConsents = true
	granted.AllRows = consentv1.EventKind_EVENT_KIND_GRANTED
	confirmed.Confirmed = true

	const (
		usual      = "consent,updated_at|"
		withTime   = "consent,granted_at,updated_at|"
		oldConsent = "granted 2023-03-04 undated"
		oldOptOut  = "withdrawn 2023-03-04"
		newOptOut  = "withdrawn 2026-06-01 undated"
	)
	for _, tt := range []struct {
		name       string
		o          Options
		list, want string // % is a time on 4 March 2023
	}{
		{"a yes", plain, usual + "true,%", oldConsent},
		{"a yes before At", withAt, usual + "true,%", oldConsent},
		{"a yes after At", withAt, usual + "true,2026-05-20", "granted 2026-05-01 undated"},
		{"an old row of new consents", isNew, usual + "true,%", oldConsent},
		{"a new consent", isNew, usual + "true,2026-05-01 09:00", "granted 2026-05-01"},
		{"all rows granted", granted, "updated_at|%", oldConsent},
		{"all confirmed", confirmed, usual + "true,%",
			oldConsent + "; confirmed 2023-03-04 undated"},
		{"no answer", withAt, usual + ",%", ""},
		{"an empty change", plain, usual + "true,", "NO_TIME"},
		{"an empty change with At", withAt, usual + "true,NULL", "granted 2026-05-01 undated"},
		{"an impossible change", withAt, usual + "true,2023-02-31", "UNREADABLE_TIME"},
		{"an ambiguous change", withAt, usual + "true,03/04/2023", "UNREADABLE_TIME"},
		{"a future change", plain, usual + "true,2031-01-02", "FUTURE_TIME"},
		{"two changes", withAt, "consent,consent_updated_at,updated_at|true,%,2025-01-02",
			oldConsent},
		{"another change", plain, "consent,address_changed|true,%", "NO_TIME"},
		{"an editor", withAt, "consent,updated_by|true,Kim", "granted 2026-05-01 undated"},

		{"granted_at alone", plain, "granted_at|%", "granted 2023-03-04"},
		{"a time before the change", plain, withTime + "true,2022-01-02,%", "granted 2022-01-02"},
		{"a time on the same day", plain, withTime + "true,%,2023-03-04", "granted 2023-03-04"},
		{"a time after the change", isNew, withTime + "true,2025-01-02,%", oldConsent},
		{"a time in the future", plain, withTime + "true,2031-01-02,%", "FUTURE_TIME"},

		{"a no", withAt, usual + "false,%", oldOptOut},
		{"a no after a consent", plain, withTime + "false,2022-01-02,%", oldOptOut},
		{"a no with a stale change", plain, withTime + "false,2025-01-02,%", newOptOut},
		{"a no without a change", withAt, usual + "false,", newOptOut},
		{"a no with an impossible change", withAt, usual + "false,2023-02-31", newOptOut},
		{"a no with two changes", plain, "consent,modified,updated_at|false,%,2022-01-02",
			oldOptOut},
		{"a no with another change", plain, "consent,address_changed|false,%", newOptOut},
		{"a flag for opt-outs", plain, "opted_out,updated_at|true,%", oldOptOut},
		{"an opt-out with a time", plain, "unsubscribed_at,updated_at|%,2025-01-02", oldOptOut},
		{"an opt-out with a text", plain, "unsubscribed_at,updated_at|last week,%", newOptOut},
		{"an opt-out in a remark", plain, "consent,note,updated_at|true,unsubscribed,%", newOptOut},

		{"a mapped yes", mapped, usual + "true,%", "granted 2023-03-04"},
		{"a mapped no", mapped, usual + "false,%", oldOptOut},
		{"a mapped row without an answer", mapped, usual + ",%", ""},
		{"a mapped status", mapped, "status,updated_at|unsubscribed,%", oldOptOut},
		{"a no beside a mapped time", mappedSince, "consent,since|false,%", newOptOut},
		{"a later mapped time", mappedSince, "since,updated_at|2025-01-02,%", oldConsent},
		{"a mapped no with a stale change", mappedSince,
			"consent,since,updated_at|false,2025-01-02,%", newOptOut},
		{"a mapped proof", mappedProof, usual + "true,%", oldConsent},
		{"a mapped proof without an answer", mappedProof, "updated_at|%", "NO_TIME"},
		{"a mapped proof with At", proofWithAt, usual + "true,%", oldConsent},
		{"a mapped proof with a no", proofWithAt, usual + "false,%", oldOptOut},
	} {
		t.Run(tt.name, func(t *testing.T) {
			list := strings.NewReplacer("|", "\n101,", "%", "2023-03-04 05:06:07").Replace(tt.list)
			row := readList(t, tt.o, "user_id,"+list)[0]
			equal(t, "the events", describeEvents(row), tt.want)
		})
	}
}

func TestLastChangeWithAnswers(t *testing.T) {
	for _, o := range []Options{tableOptions(now), tableOptions(now, "proof=user_id")} {
		o.Answers = &Answers{}
		list := openList(t, o, writeList(t, "list.csv",
			"user_id,flag,updated_at\n101,true,2023-03-04\n102,false,2023-03-05\n"))
		for _, choice := range list.Choices() {
			o.Answers.Choose(list, choice, WantsMail)
		}

		rows := readAll(t, list)
		equal(t, "the yes", describeEvents(rows[0]), "granted 2023-03-04 undated")
		equal(t, "the no", describeEvents(rows[1]), "withdrawn 2023-03-05")
	}
}

var lastChangeNames = []string{
	"updated_at", "updatedAt", "UPDATED_ON", "_updated_at", "updated_ts", "modified",
	"date_modified", "LastModifiedDate", "last_modified_at", "lastupdated", "last_update",
	"update_time", "changed_at", "row_updated_at", "user_updated_at", "consent_updated_at",
	"Date of last change", "Geändert am", "Zuletzt geändert", "Letzte Änderung",
	"Date de modification", "modified_utc",
}

func TestNamesOfLastChange(t *testing.T) {
	for _, name := range lastChangeNames {
		equal(t, name, namesLastChange(name) && roleOfName(name) == roleChanged, true)
	}
	for _, name := range []string{
		"updated_by", "Last modified by", "Geändert von", "change_reason", "Last name changed",
		"password_changed_at", "sms_consent_updated_at", "Update", "Updates", "Newsletter updated",
		"created_at", "last_login",
	} {
		equal(t, name, namesLastChange(name), false)
	}
}

// TestConsentTables reads random consent tables with random options. A consent must not be dated
// after the row's last change. A false value must produce an opt-out dated at the last change.
func TestConsentTables(t *testing.T) {
	spellings := [][2]string{
		{"true", "false"}, {"t", "f"}, {"1", "0"}, {"yes", "no"}, {"TRUE", "FALSE"}, {"Y", "N"},
	}
	layouts := []string{time.DateTime, time.RFC3339, "2006-01-02 15:04:05.000000-07"}

	testrapid.Check(t, func(rt *rapid.T) {
		name := rapid.SampledFrom(lastChangeNames).Draw(rt, "name")
		spelling := rapid.SampledFrom(spellings).Draw(rt, "spelling")
		layout := rapid.SampledFrom(layouts).Draw(rt, "layout")
		answers := rapid.SliceOfN(rapid.Bool(), 1, 5).Draw(rt, "answers")

		text := "user_id,consent," + name + "\n"
		var changes []time.Time
		for i, yes := range answers {
			age := time.Duration(rapid.IntRange(24, 50_000).Draw(rt, "hours")) * time.Hour
			changes = append(changes, now.Add(-age))
			cell := map[bool]string{true: spelling[0], false: spelling[1]}[yes]
			text += fmt.Sprintf("u%d,%s,%s\n", i, cell, changes[i].Format(layout))
		}

		at := rapid.SampledFrom([]time.Time{{}, now, now.AddDate(-2, 0, 0)}).Draw(rt, "at")
		o := tableOptions(at, rapid.SampledFrom([][]string{
			nil, {"proof=user_id"}, {"granted_at=" + name},
		}).Draw(rt, "mapping")...)
		o.NewConsents = rapid.Bool().Draw(rt, "new consents")

		list := must[*Reader](rt)(OpenFiles(t.Context(),
			[]MemoryFile{{Name: "users.csv", Data: []byte(text)}}, o))
		for i, yes := range answers {
			row := must[Row](rt)(list.Next())
			if len(row.Events) != 1 || slices.ContainsFunc(row.Events, isConsent) != yes {
				rt.Fatalf("row %d = %s: %d events, has consent = %t, want 1, %t; list:\n%s",
					i, formatRow(row), len(row.Events), slices.ContainsFunc(row.Events, isConsent),
					yes, text)
			}

			event := row.Events[0]
			lag := event.OccurredAt.AsTime().Sub(changes[i])
			if !yes && changes[i].Hour() == 0 { // midnight ends its day
				lag -= 24*time.Hour - time.Millisecond
			}
			isOptOutAtChange := lag >= 0 && lag < time.Second && !event.Undated
			if (yes && lag > 0) || (!yes && !isOptOutAtChange) {
				rt.Fatalf("row %d = %s, want a consent no later than %v or an opt-out at that "+
					"time; list:\n%s", i, formatRow(row), changes[i], text)
			}
		}
		noError(rt, list.Close())
	})
}

// TestLastChangeInExports reads rows that were last changed on 5 January.
func TestLastChangeInExports(t *testing.T) {
	const (
		changed   = ",2026-01-05 10:00:00"
		listmonk  = "uuid,email,attributes,created_at,updated_at,status\n1,a@x.org,{}" + changed
		brevo     = "EMAIL,ADDED_TIME,MODIFIED_TIME,EMAIL_MARKETING\na@x.org" + changed + changed
		mailchimp = "Email,OPTIN_TIME,CONFIRM_TIME,LAST_CHANGED\na@x.org,,2025-01-02 10:00:00"
		dated     = "withdrawn 2026-01-05"
		undated   = "withdrawn 2026-06-01 undated"
	)
	withdrawn := consentv1.EventKind_EVENT_KIND_WITHDRAWN

	for name, tt := range map[string]struct {
		file, list string
		all        consentv1.EventKind
		want       string
	}{
		"listmonk's status": {"list.csv", listmonk + changed + ",blocklisted", 0, undated},
		"listmonk's flag":   {"list.csv", listmonk + changed + ",enabled", withdrawn, undated},
		"Brevo's status":    {"list.csv", brevo + ",unsubscribed", withdrawn, dated},
		"Brevo's flag":      {"list.csv", brevo + ",subscribed", withdrawn, undated},
		"Brevo's file name": {
			"unsubscribed.csv", "EMAIL,ADDED_TIME,MODIFIED_TIME\na@x.org" + changed + changed,
			0, undated,
		},
		"Mailchimp's flag": {
			"list.csv", mailchimp + changed, withdrawn, "granted 2025-01-02; " + undated,
		},
		"time of another status": {
			"list.csv", "email,status,status_date\na@x.org,subscribed" + changed,
			withdrawn, undated,
		},
	} {
		t.Run(name, func(t *testing.T) {
			o := Options{Format: Auto, Permission: "newsletter/email", Zone: time.UTC}
			o.AllRows = tt.all
			rows := readAll(t, openList(t, o, writeList(t, tt.file, tt.list+"\n")))
			equal(t, "events", describeEvents(rows[0]), tt.want)
		})
	}
}
