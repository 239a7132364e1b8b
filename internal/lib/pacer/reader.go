package pacer

import "io"

// readBytes limits the size of a read to roughly what a record decoder processes in one pacing
// step.
const readBytes = 4 << 10

// Reader wraps r to pace its consumer by splitting the input into small reads. If p is nil, it
// returns r.
func (p *Pacer) Reader(r io.Reader) io.Reader {
	if p == nil {
		return r
	}
	return &reader{from: r, loop: p.Loop()}
}

type reader struct {
	from io.Reader
	loop Loop
}

func (r *reader) Read(into []byte) (int, error) {
	r.loop.Pace()
	return r.from.Read(into[:min(len(into), readBytes)])
}
