//go:build !race

package enumerate

const hasRaceDetector = false
