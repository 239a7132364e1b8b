package clitest

import (
	"encoding/base64"
	"encoding/binary"
	"time"
)

// The TC strings were made with the IAB's own library. Their dialog lists the vendor 755.
const (
	acceptAll = "CQlH_MAQlH_MAEsACBENAHEsAP_gAEPgAAYgF5wBAABAAgABoAvMC84AgAAgAQAA0AXmAAAA." +
		"IF5wBAABAAgABoAvMAAA.YAAAAAAAAAAA"
	rejectAll = "CQlH_MAQlH_MAEsACBENAHEgAAAAAAAAAAYgAAAAAAAA.IF5wBAABAAgABoAvMAAA.YAAAAAAAAAAA"
)

// GPP strings of visitors from the US. They have no date.
const (
	DoNotSell     = "DBABBg~BVUAAABY.QA" // section 8, California
	TexasNoOptOut = "DBABEw~BVoAAAWA.QA" // section 16
)

// AcceptAll returns the TC string of a person who agreed to everything on a day. A string is valid
// for 13 months, so tests take the day from the clock.
func AcceptAll(day time.Time) string { return onDay(acceptAll, day) }

// RejectAll returns the TC string of a person who refused everything on a day.
func RejectAll(day time.Time) string { return onDay(rejectAll, day) }

// InGPP returns a GPP string with a TC string as its only section, which has the number 2.
func InGPP(tcString string) string { return "DBABMA~" + tcString }

// onDay replaces the two dates of a TC string. They follow the version's character, and each has
// 36 bits of tenths of a second, which are six characters.
func onDay(tcString string, day time.Time) string {
	tenths := uint64(day.Truncate(24*time.Hour).UnixMilli() / 100) //nolint:gosec // after 1970
	date := base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint64(nil, tenths<<28))[:6]

	return tcString[:1] + date + date + tcString[13:]
}
