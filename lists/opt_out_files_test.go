package lists

import (
	"os"
	"path/filepath"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

var (
	recoOptions = Options{Format: Auto, Permission: "reco", Now: now}
	allObjected = Options{Format: Auto, Permission: "reco", Now: now,
		AllRows: consentv1.EventKind_EVENT_KIND_OBJECTED}
)

// optOutPlaces lists the directories and options that make every row in a file an opt-out.
var optOutPlaces = map[string]Options{
	"": allObjected, "unsubscribed/": recoOptions, "status=unsubscribed/": recoOptions,
}

func TestRowsAmongOptOutsAreReadOrRefused(t *testing.T) {
	for _, tt := range []struct{ name, content string }{
		{"b.csv", "4033\n4034\n"},
		{"b.csv", "4033\n"},
		{"b.csv", "4033,7\n"},
		{"b.csv", "visitor_id\n4033\n"},
		{"b.csv", "id\n4033\n"},
		{"b.csv", "who,score\n4033,7\n"},
		{"b.csv", "user_id,clicks\n4033,7\n"},
		{"b.txt", "4033\n4034\n"},
		{"b.json", `{"visitor": 4033}`},
	} {
		for folder, o := range optOutPlaces {
			name := folder + tt.name
			entries := []string{folder + "a.csv", "email\nal@example.com\n", name, tt.content}
			for _, path := range []string{writeFolder(t, entries...), writeZIP(t, entries...)} {
				if err := openError(t, o, path); err != nil {
					hasText(t, name+": "+tt.content, err, name)
					continue
				}
				rows := readAll(t, openList(t, o, path))
				equal(t, name+": "+tt.content, rows[len(rows)-1].Subject, "4033")
				equal(t, name+": rows", len(rows), 2)
			}
		}
	}
}

func TestReportIsNotTakenForOptOuts(t *testing.T) {
	folder := writeFolder(t, "a.csv", "email\nal@example.com\n",
		"opens.csv", "Email,Opens\nbo@example.com,3\n")
	hasText(t, "the error", openError(t, allObjected, folder), "opens.csv")
}

func TestAuxiliaryFilesAmongOptOutsAreSkipped(t *testing.T) {
	for folder, o := range optOutPlaces {
		path := writeFolder(t, folder+"part-0.csv", "user_id\n4032\n",
			folder+"part-1.csv", "", folder+"part-2.csv", "user_id\n",
			folder+"part-3.csv", "email\n",
			folder+"_SUCCESS", "", folder+"_committed_17", `{"added": ["part-0.csv"]}`,
			folder+".part-0.csv.crc", "crc\x00", folder+"part-0.csv.crc", "crc\x00",
			folder+"README.txt", "Nightly export\nAsk the data team\n", folder+"README", "Export\n",
			folder+"manifest.json", `{"version": 3}`)
		equal(t, folder, subjects(t, openList(t, o, path)), []string{"4032"})
	}
}

func TestPartsWithoutExtension(t *testing.T) {
	const stayed = "email,subscribed_at\nal@example.com,2024-02-01T10:00:00Z\n"
	for _, name := range []string{"part-00000", "000000_0", "0000_part_00", "data"} {
		for _, folder := range []string{"status=unsubscribed/", "unsubscribed/"} {
			entries := []string{"status=subscribed/part-0.csv", stayed, folder + name, datedConsent}
			for _, path := range []string{writeFolder(t, entries...), writeZIP(t, entries...)} {
				equal(t, folder+name, outcomesOf(t, openList(t, exportOptions, path)), "agreed no")
			}
		}
	}

	// A part file is read in any directory, because it may have an opt-out column.
	for _, name := range []string{"part-00000", "part-r-00000", "000000_0", "000000_0_copy_1"} {
		path := writeFolder(t, "z.csv", stayed, name, "email,status\ncy@example.com,unsubscribed\n")
		equal(t, name, outcomesOf(t, openList(t, exportOptions, path)), "no agreed")
	}
}

func TestOtherFormatsAmongOptOutsAreRefused(t *testing.T) {
	names := []string{"part-1.snappy.parquet", "part-1.csv.bz2", "part-1.dat", "000001_0"}
	for _, name := range names {
		for folder, o := range optOutPlaces {
			entries := []string{folder + "part-0.csv", "user_id\n4032\n",
				folder + name, "PAR1\x00\x15"}
			for _, path := range []string{writeFolder(t, entries...), writeZIP(t, entries...)} {
				hasText(t, folder+name, openError(t, o, path), folder+name)
			}
		}
	}
}

func TestLinkAmongOptOutsIsRead(t *testing.T) {
	folder := writeFolder(t, "unsubscribed/part-0.csv", "user_id\n4032\n")
	link := filepath.Join(folder, "unsubscribed", "part-1.csv")
	if err := os.Symlink(writeList(t, "more.csv", "user_id\n4033\n"), link); err != nil {
		t.Skipf("symlinks aren't supported: %v", err)
	}
	equal(t, "ids", subjects(t, openList(t, recoOptions, folder)), []string{"4032", "4033"})
}
