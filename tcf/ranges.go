package tcf

// idRange is an inclusive range of vendor ids. It is empty if last < first.
type idRange struct{ first, last uint32 }

// rangeReader decodes a vendor set's ranges. This dominates parsing time, so it decodes them in
// batches, which lets the inner loop keep its state in registers.
type rangeReader struct {
	cursor
	left        int // number of ranges that aren't decoded yet
	isFibonacci bool

	batch [16]idRange
	n     int // number of ranges in the batch
}

func (s *vendorSet) readRanges() rangeReader {
	return rangeReader{
		cursor:      cursor{segment: s.in, at: s.at},
		left:        s.ranges,
		isFibonacci: s.isFibonacci,
	}
}

// next decodes the next batch. It returns false at the end, or if the batch is truncated.
func (r *rangeReader) next() bool {
	if r.left == 0 {
		return false
	}

	if r.isFibonacci {
		r.decodeFibonacci()
	} else {
		r.decodeFixed()
	}
	r.left -= r.n
	return !r.short
}

// decodeFixed decodes a batch of ranges in the TC string encoding. Each consists of a flag bit, the
// first id and, if the flag is set, the last id.
func (r *rangeReader) decodeFixed() {
	const (
		singleBits = 1 + idBits
		groupBits  = 1 + 2*idBits
	)
	r.n = min(r.left, len(r.batch))
	s := r.segment

	// Bits are consumed from the top of the buffer. s[next] is the first unbuffered character.
	next := r.at/charBits + 4
	skipped := r.at % charBits
	buffer := s.quad(next-4) << (wordBits - quadBits + skipped)
	buffered := quadBits - skipped

	batch := r.batch[:r.n]
	for i := range batch {
		for ; buffered < groupBits; next, buffered = next+4, buffered+quadBits {
			var quad uint64
			if next+4 <= len(s) { // inlined fast path of s.quad
				quad = quadOf(string(s[next : next+4]))
			} else {
				quad = s.quad(next)
			}
			buffer |= quad << ((wordBits - quadBits - buffered) & (wordBits - 1))
		}

		first := uint32(buffer << 1 >> (wordBits - idBits))
		last := first
		isGroup := buffer>>(wordBits-1) == 1
		buffer <<= singleBits
		buffered -= singleBits
		if isGroup {
			last = uint32(buffer >> (wordBits - idBits))
			buffer <<= idBits
			buffered -= idBits
		}
		batch[i] = idRange{first, last}
	}

	r.at = next*charBits - buffered
	r.checkEnd()
}

// decodeFibonacci decodes Fibonacci-coded ranges, as used in GPP headers.
func (r *rangeReader) decodeFibonacci() {
	ranges := idRanges{in: r.cursor, left: min(r.left, len(r.batch))}
	if r.n > 0 {
		ranges.last = int(r.batch[r.n-1].last)
	}

	for r.n = 0; ranges.next(); r.n++ {
		// The conversions can't overflow: 4,095 deltas of up to maxFibonacciBits digits fit in 30
		// bits.
		r.batch[r.n] = idRange{uint32(ranges.first), uint32(ranges.last)}
	}
	r.cursor = ranges.in
}

// skipRanges skips n id ranges in the TC string encoding.
func (c *cursor) skipRanges(n int) {
	s, at := c.segment, c.at
	for range n {
		if isGroup := s.bit(at); isGroup {
			at += idBits
		}
		at += 1 + idBits
	}
	c.at = at
	c.checkEnd()
}
