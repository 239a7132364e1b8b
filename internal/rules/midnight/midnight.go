// Package midnight computes local midnight for each country. It doesn't use the tz database, which
// may differ between replicas.
package midnight

import (
	"sort"
	"time"
)

// zones lists each country's UTC offset. Entries marked * follow EU daylight saving time, and are
// exact for the mainland. The others use the country's lowest standard offset since 2000, so that
// the computed midnight is never too early.
const zones = "" +
	"AD+0100*AE+0400 AF+0430 AG-0400 AI-0400 AL+0100*AM+0400 AO+0100 AQ-0400 AR-0400 AS-1100 " +
	"AT+0100*AU+0800 AW-0400 AX+0200*AZ+0400 BA+0100*BB-0400 BD+0600 BE+0100*BG+0200*BH+0300 " +
	"BI+0200 BJ+0100 BL-0400 BM-0400 BN+0800 BO-0400 BQ-0400 BR-0500 BS-0500 BT+0600 BW+0200 " +
	"BY+0200 BZ-0600 CA-0800 CC+0630 CD+0100 CF+0100 CG+0100 CH+0100*CK-1000 CL-0600 CM+0100 " +
	"CN+0600 CO-0500 CR-0600 CU-0500 CV-0100 CW-0400 CX+0700 CY+0200*CZ+0100*DE+0100*DJ+0300 " +
	"DK+0100*DM-0400 DO-0500 DZ+0100 EC-0600 EE+0200*EG+0200 ER+0300 ES+0100*ET+0300 FI+0200*" +
	"FJ+1200 FK-0400 FM+1000 FO+0000*FR+0100*GA+0100 GB+0000*GD-0400 GE+0300 GF-0300 GG+0000*" +
	"GI+0100*GL-0400 GP-0400 GQ+0100 GR+0200*GS-0200 GT-0600 GU+1000 GY-0400 HK+0800 HN-0600 " +
	"HR+0100*HT-0500 HU+0100*ID+0700 IE+0000*IL+0200 IM+0000*IN+0530 IO+0600 IQ+0300 IR+0330 " +
	"IT+0100*JE+0000*JM-0500 JO+0200 JP+0900 KE+0300 KG+0500 KH+0700 KI+1200 KM+0300 KN-0400 " +
	"KP+0830 KR+0900 KW+0300 KY-0500 KZ+0400 LA+0700 LB+0200 LC-0400 LI+0100*LK+0530 LS+0200 " +
	"LT+0200*LU+0100*LV+0200*LY+0100 MC+0100*MD+0200*ME+0100*MF-0400 MG+0300 MH+1200 MK+0100*" +
	"MM+0630 MN+0700 MO+0800 MP+1000 MQ-0400 MS-0400 MT+0100*MU+0400 MV+0500 MW+0200 MX-0800 " +
	"MY+0800 MZ+0200 NA+0200 NC+1100 NE+0100 NF+1100 NG+0100 NI-0600 NL+0100*NO+0100*NP+0545 " +
	"NR+1200 NU-1100 NZ+1200 OM+0400 PA-0500 PE-0500 PF-1000 PG+1000 PH+0800 PK+0500 PL+0100*" +
	"PM-0300 PN-0800 PR-0400 PS+0200 PT+0000*PW+0900 PY-0400 QA+0300 RE+0400 RO+0200*RS+0100*" +
	"RU+0200 RW+0200 SA+0300 SB+1100 SC+0400 SD+0200 SE+0100*SG+0800 SI+0100*SJ+0100*SK+0100*" +
	"SM+0100*SO+0300 SR-0300 SS+0200 SV-0600 SX-0400 SY+0200 SZ+0200 TC-0500 TD+0100 TF+0500 " +
	"TH+0700 TJ+0500 TK-1100 TL+0800 TM+0500 TN+0100 TO+1300 TR+0200 TT-0400 TV+1200 TW+0800 " +
	"TZ+0300 UA+0200*UG+0300 UM-1100 US-1000 UY-0300 UZ+0500 VA+0100*VC-0400 VE-0430 VG-0400 " +
	"VI-0400 VN+0700 VU+1100 WF+1200 WS-1100 XK+0100*YE+0300 YT+0300 ZA+0200 ZM+0200 ZW+0200 "

// In returns local midnight in a country for the given day, which is passed as midnight UTC. For an
// unknown country, it returns day unchanged.
func In(country [2]byte, day time.Time) time.Time {
	const size = len("DE+0100*")
	at := size * sort.Search(len(zones)/size, func(i int) bool {
		return zones[i*size:i*size+2] >= string(country[:])
	})
	if at == len(zones) || zones[at:at+2] != string(country[:]) {
		return day
	}

	digit := func(i int) int { return int(zones[at+i] - '0') }
	offset := time.Duration(600*digit(3)+60*digit(4)+10*digit(5)+digit(6)) * time.Minute
	if zones[at+2] == '-' {
		offset = -offset
	}
	if zones[at+7] == '*' && beginsInSummerTime(day) {
		offset += time.Hour
	}
	return day.Add(-offset)
}

// beginsInSummerTime reports whether EU daylight saving time is in effect at the start of day. The
// clocks change after midnight on the last Sundays of March and October.
func beginsInSummerTime(day time.Time) bool {
	sunday := day.Day() - int(day.Weekday())
	isAfterChange := sunday > 31-7 && sunday != day.Day()

	switch month := day.Month(); month {
	case time.March:
		return isAfterChange
	case time.October:
		return !isAfterChange
	default:
		return month > time.March && month < time.October
	}
}
