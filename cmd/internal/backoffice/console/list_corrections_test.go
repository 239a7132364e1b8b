package console

import (
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
)

// strictPolicy requires every kind of evidence for a consent.
var strictPolicy = strings.Replace(testPolicy, "email: {}",
	"email: {double_opt_in: true, notice: {current: 3, min_material: 3}}", 1)

const annaSubscribed = "Email,Subscribed at\n" + anna + ",2026-05-25\n"

// fillIn returns the answers for which a page has a field, as a browser would send them.
func (p reply) fillIn(answers url.Values) url.Values {
	sent := url.Values{}
	for name, values := range answers {
		if strings.Contains(p.text, `name="`+name+`"`) {
			sent[name] = values
		}
	}
	return sent
}

// TestCorrectedImportHasItsOwnEvidence imports a list twice, and undoes the first import. The first
// import has all of the evidence, or a part of it.
func TestCorrectedImportHasItsOwnEvidence(t *testing.T) {
	t.Parallel()
	for _, omitted := range []string{"", "confirmed", "notice_version", "proof"} {
		t.Run("first without "+omitted, func(t *testing.T) {
			t.Parallel()
			c := newClient(t)
			putPolicy(t, c, strictPolicy)
			b := open(t, c)
			importWith := func(answers url.Values) reply {
				page := b.uploadAll([2]string{"list.csv", annaSubscribed})
				page = b.result(b.post(page.path, http.StatusOK, page.fillIn(answers)))
				return b.record(b.preview(page, recordAll))
			}

			partial := granted("")
			partial.Del(omitted)
			first := importWith(partial)
			importWith(granted("")).mustLack(t, "lack a proof")

			b.record(b.askToUndo(first)).mustHave(t, saysUndone)
			if !mayMail(t, c, anna) {
				t.Error("mayMail(anna) after undoing the first import = false, want true")
			}
		})
	}
}

func TestEvidenceIsAskedOnlyIfNeeded(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	putPolicy(t, c, strictPolicy)
	b := open(t, c)

	complete := provenHeader + provenRow(anna, "2026-07-01T10:00:00Z", "")
	ended := "Email Address,OPTIN_TIME,CONFIRM_TIME,UNSUB_TIME,LEID,EUID\n" +
		anna + ",2026-01-01 10:00:00,2026-01-01 10:00:00,2026-02-01 10:00:00,1,a\n"
	for _, list := range []string{complete, ended} {
		b.uploadAll([2]string{"list.csv", list}).
			mustLack(t, `name="method"`, `name="confirmed"`, `name="notice_version"`)
	}

	putPolicy(t, c, strings.Replace(testPolicy, "email: {}", "email: {proof_required: false}", 1))
	b.uploadAll([2]string{"list.csv", annaSubscribed}).mustLack(t, `name="method"`)
}

var titleInput = regexp.MustCompile(`name="(title-[0-9a-f]+)"`)

func TestMeaningOfNameIsStatedAndCanBeChanged(t *testing.T) {
	t.Parallel()
	const name, optOuts = "unsubscribes-removed", "Record this opt-out"
	subscribers := [2]string{name + ".csv", annaSubscribed}
	for kind, upload := range map[string][2]string{
		"file":      subscribers,
		"directory": {"all.zip", pack(t, [2]string{name + "/list.csv", annaSubscribed})},
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			b := open(t, newClient(t))
			cause := "“<bdi class=\"name\">" + name + "</bdi>” marks every row as an opt-out"

			page := b.uploadAll(upload)
			page.mustHave(t, cause, optOuts)
			b.preview(page, recordOptOuts).mustHave(t, cause)
			field := titleInput.FindStringSubmatch(page.text)
			if field == nil {
				t.Fatal("the result has no field for the name")
			}

			page = b.result(b.post(page.path, http.StatusOK, url.Values{field[1]: {"ignore"}}))
			page = b.result(b.post(page.path, http.StatusOK, proven))
			page.mustHave(t, "1 of 1 people may be", `value="ignore" checked`)
			page.mustLack(t, cause, optOuts)

			page = b.result(b.post(page.path, http.StatusOK, url.Values{field[1]: {"apply"}}))
			page.mustHave(t, cause, optOuts)
		})
	}
}

func TestIgnoredNameAppliesToOneList(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	page := b.uploadAll([2]string{"unsubscribes-removed.csv", annaSubscribed},
		[2]string{"unsubscribed.csv", strings.Replace(annaSubscribed, anna, "ben@example.org", 1)})

	first := titleInput.FindStringSubmatch(page.text)
	if first == nil {
		t.Fatal("the result has no field for the name")
	}
	answers := url.Values{first[1]: {"ignore"}, "same": {"yes"}}
	b.result(b.post(page.path, http.StatusOK, answers)).mustHave(t, "Record this opt-out")

	b.uploadAll([2]string{"list.csv", twoStatuses}).mustLack(t, "marks every row", `name="title-`)
}

// undoLinks returns the undo links in the list of imports, newest first.
func (b *browser) undoLinks() (links []string) {
	page := b.get("/lists/imports", http.StatusOK)
	for _, match := range undoLink.FindAllStringSubmatch(page.text, -1) {
		links = append(links, match[1])
	}
	return links
}

func TestRepeatedImportsCanBeUndoneInAnyOrder(t *testing.T) {
	t.Parallel()
	for _, order := range [][]int{{0, 1, 2}, {2, 1, 0}, {1, 2, 0}} {
		t.Run(fmt.Sprint(order), func(t *testing.T) {
			t.Parallel()
			c := newClient(t)
			b := open(t, c)
			for range order {
				b.record(b.preview(b.checkAnnaAndOptOuts(0), recordAll))
			}
			links := b.undoLinks()
			if len(links) != len(order) {
				t.Fatalf("undo links = %q, want %d", links, len(order))
			}

			for i, next := range order {
				undone := b.record(b.get(links[next], http.StatusOK))
				remaining := order[i+1:]
				for _, other := range remaining {
					undone.mustHave(t, links[other], "Nobody&#39;s answer has changed")
				}
				if got, want := mayMail(t, c, anna), len(remaining) > 0; got != want {
					t.Errorf("mayMail(anna) with %d imports left = %t", len(remaining), got)
				}
				if len(remaining) == 0 {
					undone.mustHave(t, "no longer allowed</dt><dd>1<")
				}
			}
		})
	}
}

func TestUndoneImportAsksNothing(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	outcome := b.record(b.preview(b.checkAnnaAndOptOuts(2), recordAll))
	b.record(b.askToUndo(outcome))

	page := b.askToUndo(outcome)
	page.mustHave(t, saysUndone)
	page.mustLack(t, "Undo this import?", `action="/lists/undo"`)
}

func TestOutcomeCountsRecordedRows(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	const rows, isNothingNew = "rows recorded</dt><dd>%d<", "had been recorded before"

	outcome := b.record(b.preview(b.checkAnnaAndOptOuts(2), recordOptOuts))
	outcome.mustHave(t, fmt.Sprintf(rows, 2))
	outcome = b.record(b.preview(b.checkAnnaAndOptOuts(2), recordAll))
	outcome.mustHave(t, fmt.Sprintf(rows, 3))
	outcome.mustLack(t, isNothingNew)
	b.record(b.preview(b.checkAnnaAndOptOuts(2), recordAll)).mustHave(t, isNothingNew)
}

func TestRepeatedOptOutBeforeConfirmationIsReported(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	putPolicy(t, c, strictPolicy)
	b := open(t, c)
	record := func() reply {
		page := b.uploadAll([2]string{"list.csv", "email,status\n" + anna + ",unsubscribed\n"})
		return b.record(b.preview(page, recordOptOuts))
	}

	record()
	record().mustHave(t, "1 opt-out is recorded")
	consentTo(t, c, anna)
	record().mustHave(t, "Not every opt-out in the list has taken effect")
}
