package client

import (
	"context"
	"errors"
	"iter"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/test/logtest"
)

// TestSegmentsOutliveReplicas checks that a segment resumes after its stream breaks, without gaps
// or duplicates.
func TestSegmentsOutliveReplicas(t *testing.T) {
	r := readOnlyFixture(t, 2)
	c := r.dial(t)
	const subjects = 12 * chunkSubjects
	read := 0
	ids := func(yield func(string) bool) {
		for ; read < subjects && yield([]string{anna, nobody}[read%2]); read++ {
		}
	}
	seen, chunks := 0, 0
	question := Segment{Permission: newsletter, Buckets: true}
	for chunk, err := range c.CheckSegment(t.Context(), question, ids) {
		if err != nil {
			t.Fatal(err)
		}
		if len(chunk.Buckets) != len(chunk.Subjects) || chunk.Buckets[0] == chunk.Buckets[1] {
			t.Fatalf("got %d buckets for %d subjects, want one per subject and the first two "+
				"to differ", len(chunk.Buckets), len(chunk.Subjects))
		}
		for i := range chunk.Subjects {
			if chunk.Allowed(i) != (seen%2 == 0) {
				t.Fatalf("subject %d: Allowed() = %t (%v), want %t",
					seen, chunk.Allowed(i), chunk.Reason(i), seen%2 == 0)
			}
			seen++
		}
		if chunks++; chunks%3 == 0 {
			one := r.servers[chunks/3%2]
			one.kill()
			r.servers[chunks/3%2] = r.serve(t, one.address)
		}
	}
	if seen != subjects || read != subjects {
		t.Errorf("CheckSegment() read %d subjects and returned %d, want %d for both",
			read, seen, subjects)
	}
}

// TestLongSegments checks that a multi-chunk segment returns its results in order.
func TestLongSegments(t *testing.T) {
	c := readOnlyFixture(t, 1).dial(t)
	const subjects = 6*chunkSubjects + 1
	ids := func(yield func(string) bool) {
		for i := range subjects {
			id := nobody
			if i%2 == 0 {
				id = anna
			}
			if !yield(id) {
				return
			}
		}
	}
	seen := 0
	for chunk, err := range c.CheckSegment(t.Context(), Segment{Permission: newsletter}, ids) {
		if err != nil {
			t.Fatal(err)
		}
		for i := range chunk.Subjects {
			if chunk.Allowed(i) != (seen%2 == 0) {
				t.Fatalf("subject %d: Allowed() = %t (%v), want %t",
					seen, chunk.Allowed(i), chunk.Reason(i), seen%2 == 0)
			}
			seen++
		}
	}
	if seen != subjects {
		t.Errorf("got results for %d subjects, want %d", seen, subjects)
	}
	read := 0
	counted := func(yield func(string) bool) {
		ids(func(id string) bool { read++; return yield(id) })
	}
	for range c.CheckSegment(t.Context(), Segment{Permission: newsletter}, counted) {
		break // leaves chunks in flight
	}
	if want := chunksAhead * chunkSubjects; read != want {
		t.Errorf("CheckSegment() read %d subjects before yielding the first chunk, want %d",
			read, want)
	}
}

// TestSegmentsWithLongAnswers checks that maximum-size responses can stay unread while the client
// sends a maximum-size chunk. It can't reproduce the deadlock that larger responses would cause,
// because gRPC's buffers are too large.
func TestSegmentsWithLongAnswers(t *testing.T) {
	c := readOnlyFixture(t, 1).dial(t)
	// Invalid ids make the response large, because it lists each of them.
	short := slices.Repeat([]string{"\xff"}, (chunksAhead-1)*chunkSubjects)
	long := slices.Repeat([]string{strings.Repeat("\xff", subjectid.MaxBytes)},
		chunkBytes/subjectid.MaxBytes)
	ids := slices.Concat(short, long, short, long)
	question := Segment{Permission: newsletter, Buckets: true}
	for chunk, err := range c.CheckSegment(t.Context(), question, slices.Values(ids)) {
		if err != nil || chunk.Reason(0) != 0 {
			t.Fatalf("CheckSegment(invalid ids) = chunk of age %v, %v, want no error and a "+
				"zero reason", chunk.Age, err)
		}
	}
}

// TestSubjectsWithoutID checks that rows with invalid ids don't abort a job. They are denied and
// counted, and the client logs one line that omits their contents.
func TestSubjectsWithoutID(t *testing.T) {
	ids := []string{"", anna, "row\xff", nobody, strings.Repeat("row", 100)}
	people := func(yield func(string, []string) bool) {
		for i := 0; i < len(ids) && yield(ids[i], nil); i++ {
		}
	}
	log := new(logtest.Recorder)
	c := readOnlyFixture(t, 1).dial(t, WithLogger(log.Logger()))
	s := Segment{Permission: newsletter}
	for name, job := range map[string]iter.Seq2[Chunk, error]{
		"CheckSegment": c.CheckSegment(t.Context(), s, slices.Values(ids)),
		"CheckPeople":  c.CheckPeople(t.Context(), s, people),
	} {
		var allowed []string
		without := 0
		for chunk, err := range job {
			if err != nil {
				t.Fatalf("%s() failed: %v", name, err)
			}
			allowed = slices.AppendSeq(allowed, chunk.AllowedSubjects())
			without += chunk.WithoutID()
		}
		if !slices.Equal(allowed, []string{anna}) || without != 3 {
			t.Errorf("%s() allowed %q and counted %d invalid ids, want only anna and 3",
				name, allowed, without)
		}
	}
	if lines := log.Lines("usable id"); len(lines) != 1 || strings.Contains(lines[0], "rowrow") {
		t.Errorf("log lines = %q, want one line without ids", lines)
	}
	if failed := deniedChunk(ids); failed.WithoutID() != 0 {
		t.Errorf("deniedChunk().WithoutID() = %d, want 0", failed.WithoutID())
	}
}

// TestUnansweredSubjectsAreDenied checks that the chunk returned with an error denies all of its
// subjects. Earlier chunks are unaffected.
func TestUnansweredSubjectsAreDenied(t *testing.T) {
	r := newFixture(t, 1)
	c := r.dial(t, WithoutWaiting())
	// Use more ids than the client prefetches before yielding the first chunk.
	ids := slices.Repeat([]string{anna}, 2*chunksAhead*chunkSubjects)
	seen := 0
	var failed error
	for chunk, err := range c.CheckSegment(t.Context(), Segment{Permission: newsletter},
		slices.Values(ids)) {
		allowed := len(slices.Collect(chunk.AllowedSubjects()))
		if err != nil && allowed > 0 || err == nil && allowed != len(chunk.Subjects) {
			t.Errorf("chunk allows %d of %d subjects with error %v, want all on success and none "+
				"on error", allowed, len(chunk.Subjects), err)
		}
		if seen += len(chunk.Subjects); seen == chunkSubjects {
			r.servers[0].kill()
			c.Close()
		}
		failed = err
	}
	if seen <= chunkSubjects || !errors.Is(failed, ErrClosed) {
		t.Errorf("got %d subjects and error %v, want more than %d and %v",
			seen, failed, chunkSubjects, ErrClosed)
	}
}

// TestSegmentsReadSlowly checks that prefetched results aren't returned once a withdrawal may have
// invalidated them.
func TestSegmentsReadSlowly(t *testing.T) {
	for name, meanwhile := range map[string]func(*testing.T, *Client, *jumpingClock){
		"the client withdraws": func(t *testing.T, c *Client, _ *jumpingClock) {
			t.Helper()
			write(t, c)
		},
		"external withdrawal, bound elapses": func(t *testing.T, c *Client, clock *jumpingClock) {
			t.Helper()
			other := dial(t, c.conn.Target())
			write(t, other)
			clock.jump(3*fixtureBound, [2]bool{true, true})
		},
	} {
		t.Run(name, func(t *testing.T) {
			var clock jumpingClock
			r := newFixture(t, 1)
			var decided atomic.Int64
			r.servers[0].state.failWith(func(context.Context) error { decided.Add(1); return nil })
			c := r.dial(t, withClock(&clock))
			ids := append(slices.Repeat([]string{nobody}, (chunksAhead-1)*chunkSubjects), anna)
			chunks := 0
			for chunk, err := range c.CheckSegment(t.Context(), Segment{Permission: newsletter},
				slices.Values(ids)) {
				if err != nil {
					t.Fatal(err)
				}
				if chunks++; chunks == 1 {
					awaitNil(t, func() error {
						if decided.Load() < chunksAhead {
							return errors.New("not all chunks are answered")
						}
						return nil
					})
					meanwhile(t, c, &clock)
				}
				if last := len(chunk.Subjects) - 1; chunk.Subjects[last] == anna &&
					chunk.Allowed(last) {
					t.Errorf("CheckSegment() after a withdrawal = ALLOW (age %v), want DENY",
						chunk.Age)
				}
				if chunk.Age+chunk.CacheFor > fixtureBound {
					t.Errorf("chunk %d: Age + CacheFor = %v + %v, want at most %v",
						chunks, chunk.Age, chunk.CacheFor, fixtureBound)
				}
			}
			if chunks != chunksAhead {
				t.Errorf("got %d chunks, want %d", chunks, chunksAhead)
			}
		})
	}
}

func write(t *testing.T, c *Client) {
	t.Helper()
	if _, err := c.Write(t.Context(), withdrawal(anna)); err != nil {
		t.Fatal(err)
	}
}

// TestSegmentRejectsStaleResponses checks that responses older than the required revision are
// rejected.
func TestSegmentRejectsStaleResponses(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, _ := dialMemory(t, oneAddress)
		s := Segment{Permission: newsletter}
		s.Consistency.AtLeast = consent.Revision{Epoch: 1, Index: 2}
		if allowed, err := checkSegmentOfAnna(t, c, s); !errors.Is(err, consent.ErrStale) {
			t.Errorf("CheckSegment(future revision) = %t, %v, want ErrStale", allowed, err)
		}
	})
}

// checkSegmentOfAnna checks a segment of one subject, and returns its only result.
func checkSegmentOfAnna(t *testing.T, c *Client, s Segment) (allowed bool, err error) {
	t.Helper()
	results := 0
	for chunk, chunkErr := range c.CheckSegment(t.Context(), s, slices.Values([]string{anna})) {
		results++
		allowed, err = chunk.Allowed(0), chunkErr
	}
	if results != 1 {
		t.Fatalf("CheckSegment(anna) yielded %d results, want 1", results)
	}
	return allowed, err
}

// TestAllowedSubjectsRechecks checks that AllowedSubjects skips subjects who withdrew while the
// caller was processing earlier subjects.
func TestAllowedSubjectsRechecks(t *testing.T) {
	s := Segment{Permission: newsletter}
	for name, check := range map[string]func(*Client, ...string) iter.Seq2[Chunk, error]{
		"segment": func(c *Client, subjects ...string) iter.Seq2[Chunk, error] {
			return c.CheckSegment(t.Context(), s, slices.Values(subjects))
		},
		"people": func(c *Client, subjects ...string) iter.Seq2[Chunk, error] {
			return c.CheckPeople(t.Context(), s, func(yield func(string, []string) bool) {
				for _, subject := range subjects {
					if !yield(subject, []string{"customer-7"}) {
						return
					}
				}
			})
		},
	} {
		for _, tt := range []struct {
			name      string
			meanwhile func(*testing.T, *Client, *jumpingClock)
			want      int
		}{
			{"nothing happens", func(*testing.T, *Client, *jumpingClock) {}, 2 * minRecheck},
			{"the answers expire", func(_ *testing.T, _ *Client, clock *jumpingClock) {
				clock.jump(3*fixtureBound, [2]bool{true, true})
			}, 2 * minRecheck},
			{"the client withdraws", func(t *testing.T, c *Client, _ *jumpingClock) {
				t.Helper()
				write(t, c)
			}, 1},
			{"external withdrawal, answers expire", func(
				t *testing.T, c *Client, clock *jumpingClock,
			) {
				t.Helper()
				write(t, dial(t, c.conn.Target()))
				clock.jump(3*fixtureBound, [2]bool{true, true})
			}, 1},
		} {
			t.Run(name+"/"+tt.name, func(t *testing.T) {
				var clock jumpingClock
				c := newFixture(t, 1).dial(t, withClock(&clock))
				got := 0
				subjects := slices.Repeat([]string{nobody, anna, nobody}, 2*minRecheck)
				for chunk, err := range check(c, subjects...) {
					if err != nil {
						t.Fatal(err)
					}
					for subject := range chunk.AllowedSubjects() {
						if got++; subject != anna {
							t.Errorf("AllowedSubjects() yielded %q, want only anna", subject)
						}
						tt.meanwhile(t, c, &clock)
					}
				}
				if got != tt.want {
					t.Errorf("AllowedSubjects() yielded %d subjects, want %d", got, tt.want)
				}
			})
		}
	}
}

// TestJobsReportMissingAnswers checks that CheckSegment returns an error for subjects that
// AllowedSubjects skipped because their recheck failed.
func TestJobsReportMissingAnswers(t *testing.T) {
	c := newFixture(t, 1).dial(t)
	ids := slices.Repeat([]string{anna}, chunkSubjects+1)
	seen, denied := 0, 0
	var failed error
	for chunk, err := range c.CheckSegment(t.Context(), Segment{Permission: newsletter},
		slices.Values(ids)) {
		if err != nil {
			failed, denied = err, len(chunk.Subjects)
		}
		for range chunk.AllowedSubjects() {
			if seen++; seen == 2 {
				write(t, c) // makes the remaining results stale
				c.Close()
			}
		}
	}
	if seen != 2 || denied != len(ids)-2 || !errors.Is(failed, ErrClosed) {
		t.Errorf("got %d allowed, %d failed, error %v, want 2, %d, ErrClosed",
			seen, denied, failed, len(ids)-2)
	}
}

// TestJobsOutlastRestarts checks that a segment waits much longer for an unavailable server than a
// single check does.
func TestJobsOutlastRestarts(t *testing.T) {
	for away, want := range map[time.Duration]error{
		jobTimeout / 2: nil, 2 * jobTimeout: ErrUnreachable,
	} {
		t.Run(away.String(), func(t *testing.T) {
			resetCallPool(t)
			synctest.Test(t, func(t *testing.T) {
				c, n := dialNetwork(t, oneAddress, WithTimeout(50*time.Millisecond))
				n.setDown(true, 0)
				time.AfterFunc(away, func() { n.setDown(false, 0) })
				began := time.Now()
				allowed, err := checkSegmentOfAnna(t, c, Segment{Permission: newsletter})
				if !errors.Is(err, want) || allowed != (want == nil) {
					t.Errorf("CheckSegment() = %t, %v, want %t, %v",
						allowed, err, want == nil, want)
				}
				if took := time.Since(began); took > jobTimeout+time.Second {
					t.Errorf("CheckSegment() took %s, want at most %s",
						took, jobTimeout+time.Second)
				}
			})
		})
	}
}
