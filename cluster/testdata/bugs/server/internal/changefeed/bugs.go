package changefeed

import "github.com/consentd/consentd/internal/api/backend"

func (r *reader) waitForWork() (p ping, isPing bool, err error) {
	p, isPing, err = r.soundWaitForWork()
	if deliberate("pong before its changes") && !isPing {
		deliberatePause() // so that pings arrive while changes wait
	}
	return p, isPing, err
}

func (r *reader) sendProvenChanges(view *backend.View) error {
	if deliberate("pong before its changes") {
		return nil
	}
	return r.soundSendProvenChanges(view)
}
