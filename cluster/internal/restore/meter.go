package restore

import "github.com/klauspost/compress/s2"

const (
	// The ledger compresses blocks of blockBytes with Snappy. Meter samples one such block per
	// sampleBytes of input.
	blockBytes  = 16 << 10
	sampleBytes = 8 * blockBytes

	// ledgerPercent scales the estimate to allow for indexes, filters and a safety margin.
	ledgerPercent = 115
)

// Meter estimates the disk size of a restored ledger by compressing samples of the backup stream
// written to it. The stream's length alone is a poor estimate, because compression ratios vary
// widely. The zero value is ready for use.
type Meter struct {
	stream     int64 // total bytes written
	sampled    int64 // uncompressed size of the sampled blocks
	compressed int64 // compressed size of the sampled blocks

	block   []byte // the sample being collected
	scratch []byte
}

// Write implements io.Writer. It never fails.
func (m *Meter) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		offset := int(m.stream % sampleBytes)
		n := min(len(rest), sampleBytes-offset)
		if offset < blockBytes {
			n = min(n, blockBytes-offset)
			m.sample(rest[:n])
		}

		m.stream += int64(n)
		rest = rest[n:]
	}
	return len(p), nil
}

// sample adds bytes to the block, and compresses the block once it is complete.
func (m *Meter) sample(p []byte) {
	m.block = append(m.block, p...)
	if len(m.block) < blockBytes {
		return
	}

	m.scratch = s2.EncodeSnappy(m.scratch[:cap(m.scratch)], m.block)
	m.sampled += blockBytes
	m.compressed += int64(len(m.scratch))
	m.block = m.block[:0]
}

// Stream returns the number of bytes written.
func (m *Meter) Stream() int64 { return m.stream }

// Ledger returns the estimated size of the ledger in bytes.
func (m *Meter) Ledger() int64 {
	ratio := 1.0
	if m.sampled > 0 {
		ratio = float64(m.compressed) / float64(m.sampled)
	}
	return int64(float64(m.stream) * ratio * ledgerPercent / 100)
}
