package serverstate

import (
	"testing"
	"testing/synctest"
	"time"
)

const ms = time.Millisecond

// step is an event and the expected resulting state.
type step struct {
	event func(*Machine)
	want  State
}

func reported(health State) func(*Machine) { return func(m *Machine) { m.Reported(health) } }
func wait(d time.Duration) func(*Machine)  { return func(*Machine) { time.Sleep(d) } }
func measured(d time.Duration) func(*Machine) {
	return func(m *Machine) { m.Measured(d) }
}

func unresponsive(since time.Duration) func(*Machine) {
	return func(m *Machine) { m.Unresponsive(since, false) }
}

// timeouts returns an event in which n consecutive checks time out.
func timeouts(n int, limit time.Duration) func(*Machine) {
	return func(m *Machine) {
		for range n {
			began := time.Now()
			time.Sleep(limit)
			m.TimedOut(began, limit)
		}
	}
}

func healthy() *Machine {
	m := New(0)
	m.Connected(0)
	m.Reported(Healthy)
	return m
}

func TestTransitions(t *testing.T) {
	for name, steps := range map[string][]step{
		"restart": {
			{(*Machine).Disconnected, Connecting}, {(*Machine).DialFailed, Down},
			{func(m *Machine) { m.Connected(ms) }, Connecting}, {reported(Unready), Unready},
			{reported(Healthy), Healthy},
		},
		"a pause of the application": {{func(m *Machine) {
			began := time.Now()
			time.Sleep(2 * time.Second)
			for range 10 * breakerCount {
				m.TimedOut(began, 50*ms)
			}
		}, Healthy}},
		"slow call": {
			{(*Machine).Penalize, Slow}, {(*Machine).Responded, Slow}, {wait(slowPenalty), Healthy},
		},
		"freeze": {
			{unresponsive(100 * ms), Suspect}, {unresponsive(300 * ms), Suspect},
			{unresponsive(400 * ms), Silent}, {(*Machine).Responded, Healthy},
		},
		"freeze while unready": {
			{reported(Unready), Unready}, {unresponsive(400 * ms), Silent},
			{(*Machine).Responded, Unready},
		},
		"silent connection ends": {
			{unresponsive(400 * ms), Silent}, {(*Machine).Disconnected, Connecting},
		},
		"false alarms double the timeout": {
			{unresponsive(400 * ms), Silent}, {(*Machine).Responded, Healthy},
			{unresponsive(700 * ms), Suspect}, {unresponsive(800 * ms), Silent},
			{(*Machine).Responded, Healthy}, {wait(falseAlarmMemory + ms), Healthy},
			{unresponsive(400 * ms), Silent},
		},
		"only long silences keep the doubled timeout": {
			{unresponsive(400 * ms), Silent}, {(*Machine).Responded, Healthy},
			{wait(falseAlarmMemory), Healthy},
			{unresponsive(200 * ms), Suspect}, {(*Machine).Responded, Healthy},
			{wait(falseAlarmMemory), Healthy},
			{unresponsive(500 * ms), Suspect}, {(*Machine).Responded, Healthy},
			{wait(falseAlarmMemory), Healthy},
			{unresponsive(100 * ms), Suspect}, {(*Machine).Responded, Healthy},
			{wait(ms), Healthy}, {unresponsive(400 * ms), Silent},
		},
		"a silence near the timeout doubles it": {
			{unresponsive(200 * ms), Suspect}, {(*Machine).Responded, Healthy},
			{unresponsive(700 * ms), Suspect}, {unresponsive(800 * ms), Silent},
		},
		"distant server": {
			{measured(300 * ms), Healthy}, {unresponsive(500 * ms), Healthy},
			{unresponsive(600 * ms), Suspect}, {unresponsive(700 * ms), Silent},
		},
		"import": {
			{func(m *Machine) { m.Unresponsive(1900*ms, true) }, Suspect},
			{func(m *Machine) { m.Unresponsive(2000*ms, true) }, Silent},
		},
		"hanging checks": {
			{timeouts(2, 300*ms), Healthy}, {timeouts(1, 300*ms), Stalled},
			{(*Machine).Responded, Stalled}, {(*Machine).Answered, Healthy},
		},
		"short hiccup": {{timeouts(24, 20*ms), Healthy}, {timeouts(1, 20*ms), Stalled}},
		"half-open breaker": {
			{timeouts(3, 200*ms), Stalled}, {wait(breakerExpiry), Healthy},
			{timeouts(1, 20*ms), Stalled}, {reported(Healthy), Healthy},
		},
		"other checks are answered": {{func(m *Machine) {
			began := time.Now()
			time.Sleep(time.Second)
			m.Answered()
			for range breakerCount {
				m.TimedOut(began, time.Second)
			}
		}, Healthy}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := healthy()
				for i, s := range steps {
					if s.event(m); m.State() != s.want {
						t.Fatalf("step %d: State() = %v, want %v", i, m.State(), s.want)
					}
				}
			})
		})
	}
}

func TestRTTIsTheMinimumOfAConnection(t *testing.T) {
	m := New(0)
	m.Connected(ms) // behind a proxy, connect time underestimates the RTT
	for _, rtt := range []time.Duration{90 * ms, 80 * ms, 200 * ms} {
		m.Measured(rtt)
	}
	if m.RTT() != 80*ms || m.IsCertainlyNear() {
		t.Errorf("RTT() = %v, IsCertainlyNear() = %t, want 80ms, false",
			m.RTT(), m.IsCertainlyNear())
	}

	m.Connected(ms)
	m.Measured(150 * ms)
	if m.RTT() != 150*ms {
		t.Errorf("RTT() after reconnecting = %v, want 150ms", m.RTT())
	}
}

func TestOpenBreakersAdmitTrials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 900 * ms
		m := healthy()
		began := time.Now()
		timeouts(breakerCount, limit)(m)
		want := func(when string, s Set, limit time.Duration, admitted bool) {
			t.Helper()
			if got := s.AdmitsCheck(limit); got != admitted {
				t.Errorf("%s: AdmitsCheck() = %t, want %t", when, got, admitted)
			}
		}

		want("open", Set{m, New(0)}, limit, false)
		want("with a healthy server", Set{m, healthy()}, limit, true)
		want("with a long timeout", Set{m}, 3*limit, true)

		time.Sleep(trialInterval)
		m.TimedOut(began, limit)
		want("after the timeout of an earlier check", Set{m}, limit, true)
		want("during the trial", Set{m}, limit, false)

		time.Sleep(ms)
		timeouts(1, limit)(m)
		time.Sleep(trialInterval - ms)
		want("after a failed trial", Set{m}, limit, false)
	})
}

func TestOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := healthy(), healthy()
		s := Set{first, second}
		want := func(when string, outage time.Duration, isHopeless bool) {
			t.Helper()
			if s.Outage() != outage || s.IsHopeless() != isHopeless {
				t.Errorf("%s: Outage() = %v, IsHopeless() = %t, want %v, %t",
					when, s.Outage(), s.IsHopeless(), outage, isHopeless)
			}
		}

		first.DialFailed()
		time.Sleep(time.Minute)
		want("one server is down", 0, false)

		second.AnsweredStale(2 * time.Second)
		second.Reported(Unready)
		want("the other server is stale", 2*time.Second, false)
		time.Sleep(unreadyGrace)
		want("the server stays stale", 3*time.Second, true)

		s = append(s, New(s.Outage()))
		want("a new connection", 3*time.Second, false)
	})
}

func TestRedials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(0)
		s := Set{m}
		if s.BeginRedial() {
			t.Error("BeginRedial() while connecting = true, want false")
		}

		m.DialFailed()
		if !s.BeginRedial() || s.BeginRedial() {
			t.Error("BeginRedial() after a failed dial did not return true exactly once")
		}
		time.Sleep(10 * ms)
		if elapsed, isRunning := s.Redialing(); !isRunning || elapsed != 10*ms {
			t.Errorf("Redialing() = %v, %t, want 10ms, true", elapsed, isRunning)
		}

		m.DialFailed()
		if _, isRunning := s.Redialing(); isRunning || s.BeginRedial() {
			t.Error("Redialing() or BeginRedial() = true right after a failed redial, want " +
				"both false")
		}
		time.Sleep(2 * redialInterval)
		if !s.BeginRedial() {
			t.Error("BeginRedial() after redialInterval = false, want true")
		}

		s.EndOutage()
		if !s.BeginRedial() {
			t.Error("BeginRedial() after EndOutage = false, want true")
		}
	})
}

// A concurrent response may close the circuit breaker in the middle of AdmitsCheck. That race must
// not reject the check.
func TestClosingBreakerRejectsNoCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 900 * ms
		m := healthy()
		for range 500 {
			timeouts(breakerCount, limit)(m)
			go m.Answered()

			for i := 0; i < 1000 && m.State() == Stalled; i++ {
				if !(Set{m}).AdmitsCheck(3 * limit) {
					t.Fatal("AdmitsCheck() concurrent with Answered() = false, want true")
				}
			}
			synctest.Wait()
		}
	})
}
