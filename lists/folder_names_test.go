package lists

import (
	"os"
	"path/filepath"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// writeFolder creates a temporary directory with the given files, and returns its path. The entries
// alternate between paths and contents.
func writeFolder(t *testing.T, entries ...string) string {
	t.Helper()
	folder := t.TempDir()
	for i := 0; i < len(entries); i += 2 {
		name := filepath.Join(folder, entries[i])
		noError(t, os.MkdirAll(filepath.Dir(name), 0o700))
		noError(t, os.WriteFile(name, []byte(entries[i+1]), 0o600))
	}
	return folder
}

const datedConsent = "email,subscribed_at\ncy@example.com,2024-02-01T10:00:00Z\n"

func TestFolderNames(t *testing.T) {
	forms := map[string]string{
		"part-0.csv":  datedConsent,
		"part-0.json": `{"email": "cy@example.com", "subscribed_at": "2024-02-01T10:00:00Z"}`,
		"part-0.xlsx": string(must[[]byte](t)(os.ReadFile(oneSheet(sheetRows(1,
			"email;subscribed_at", "cy@example.com;2024-02-01T10:00:00Z")).write(t)))),
	}
	for folder, want := range map[string]string{
		"status=unsubscribed":                      "no",
		"status=bounced":                           "bounced",
		"status=subscribed":                        "agreed",
		"status=pending":                           "asked",
		"status=frozen":                            "UNKNOWN_STATUS",
		"newsletter=false":                         "no",
		"newsletter=true":                          "agreed",
		"unsubscribed=true":                        "no",
		"unsubscribed=false":                       "agreed",
		"unsubscribed_at=2025-01-02 10%3A00%3A00":  "no",
		"unsubscribed_at=NULL":                     "agreed",
		"unsubscribed=__HIVE_DEFAULT_PARTITION__":  "agreed",
		"segment=unsubscribed":                     "no",
		"unsubscribed":                             "no",
		"unsubscribed/dt=2025-01-02":               "no",
		"dt=2025-01-02/status=unsubscribed/hour=0": "no",
		"dt=2025-01-02":                            "agreed",
		"country=NO/bucket=0":                      "agreed",
		"2025/march":                               "agreed",
	} {
		for name, content := range forms {
			name = folder + "/" + name
			for _, path := range []string{writeFolder(t, name, content), writeZIP(t, name, content)} {
				equal(t, name, outcomesOf(t, openList(t, exportOptions, path)), want)
				equal(t, "its name", readAll(t, openList(t, exportOptions, path))[0].File, name)
			}
		}
	}
}

func TestParentDirectoryNamesAreIgnored(t *testing.T) {
	root := writeFolder(t, "unsubscribed/export/part-0.csv", datedConsent)
	list := openList(t, exportOptions, filepath.Join(root, "unsubscribed", "export"))
	equal(t, "the row", outcomesOf(t, list), "agreed")
}

func TestPartitionsWithOtherColumns(t *testing.T) {
	mapped := Options{Format: CSV, Permission: "newsletter/email",
		Columns: map[string]string{"granted_at": "subscribed_at"}}
	for _, tt := range []struct {
		name, content, want string
		options             Options
	}{
		{"a mapping", datedConsent, "agreed+no", mapped},
		{"no header", "cy@example.com\n", "no", exportOptions},
		{"a cell beside the table", datedConsent + "al@example.com,,x\n", "no no", exportOptions},
		{"the column in the file too", "email,status\ncy@example.com,subscribed\n", "no",
			exportOptions},
	} {
		folder := writeFolder(t, "status=unsubscribed/part-0.csv", tt.content)
		equal(t, tt.name, outcomesOf(t, openList(t, tt.options, folder)), tt.want)
	}
}

func TestUnreadableListBelowOptOutsIsNotSkipped(t *testing.T) {
	for _, name := range []string{"unsubscribed/part-0.csv", "status=unsubscribed/part-0.csv"} {
		folder := writeFolder(t, "list.csv", datedConsent, name, "who,score\nc-1,7\n")
		hasText(t, name, openError(t, exportOptions, folder), name)
	}
}

// TestEmptyParts reads a Spark output directory that has part files for empty partitions.
func TestEmptyParts(t *testing.T) {
	const granted = consentv1.EventKind_EVENT_KIND_GRANTED
	consents := exportOptions
	consents.AllRows, consents.At = granted, now

	for _, tt := range []struct {
		name, empty, part string
		options           Options
	}{
		{"ids", "", "c-1\n", Options{Format: CSV, SubjectsOnly: true}},
		{"ids below a header", "user_id\n", "user_id\nc-1\n", Options{Format: CSV, SubjectsOnly: true}},
		{"a line end", "\n", datedConsent, exportOptions},
		{"events", "", withdrawal("c-1"), Options{Format: Auto}},
		{"a header", "email\n", "email\na@example.com\n", consents},
		{"a header about opt-outs", "id,name,unsubscribed\n", "id,name,unsubscribed\n7,Al,true\n",
			Options{Format: Auto, Permission: "reco"}},
	} {
		folder := writeFolder(t, "_SUCCESS", "", ".part-1.csv.crc", "crc\x00",
			"part-0.csv", tt.empty, "part-1.csv", tt.part, "part-2.csv", tt.empty)
		list := openList(t, tt.options, folder)

		equal(t, tt.name+": rows", len(readAll(t, list)), 1)
		equal(t, tt.name+": questions", len(list.Questions()), 0)
		equal(t, tt.name+": skipped", list.SkippedFiles(), []string{"part-0.csv", "part-2.csv"})
	}

	nothing := writeFolder(t, "part-0.csv", "", "part-1.csv", "")
	hasText(t, "only empty parts", openError(t, exportOptions, nothing), "the file is empty")
}

// TestNamedFolder passes the same directory as various relative and absolute paths, and as a ZIP
// file.
func TestNamedFolder(t *testing.T) {
	for _, folder := range []string{
		"unsubscribed", "Opt-outs 2025", "bounced", "newsletter cancelled", "no calls",
		"status=unsubscribed", "status=pending", "status=frozen", "newsletter=false",
		"status=subscribed", "country=NO", "export",
	} {
		t.Run(folder, func(t *testing.T) {
			root := writeFolder(t, folder+"/dt=2025-01-02/part-0.csv", datedConsent)
			want := outcomesOf(t, openList(t, exportOptions, root))
			named := filepath.Join(root, folder)

			for workingDir, paths := range map[string][]string{
				root:                     {folder, folder + "/", "./" + folder + "//.", named},
				named:                    {".", "./", "../" + folder},
				named + "/dt=2025-01-02": {".."},
			} {
				t.Chdir(workingDir)
				for _, path := range paths {
					equal(t, path, outcomesOf(t, openList(t, exportOptions, path)), want)
				}
			}

			packed := packZIP(t, "part-0.csv", datedConsent)
			path := writeList(t, folder+".zip", packed)
			equal(t, "a ZIP", outcomesOf(t, openList(t, exportOptions, path)), want)

			upload := must[*Reader](t)(OpenFiles(t.Context(),
				[]MemoryFile{{Name: folder + ".zip", Data: []byte(packed)}}, exportOptions))
			equal(t, "an uploaded ZIP", outcomesOf(t, upload), want)
		})
	}
}

func TestFoldersInNamedPath(t *testing.T) {
	for _, tt := range []struct{ folder, ofFolder, ofFile string }{
		{"unsubscribed", "no", "no"},
		{"do-not-mail", "no", "no"},
		{"unsubscribed/dt=2025-01-02", "no", "no"},
		{"unsubscribed/export", "agreed", "agreed"},
		{"unsubscribed/export/dt=2025-01-02", "agreed", "agreed"},
		{"newsletter cancelled", "UNKNOWN_STATUS", "UNKNOWN_STATUS"},
		{"failed_sms", "UNKNOWN_STATUS", "UNKNOWN_STATUS"},
		{"dead-letter", "agreed", "agreed"},
		{"inactive_contacts", "UNKNOWN_STATUS", "UNKNOWN_STATUS"},
		{"status=unsubscribed", "no", "no"},
		{"status=bounced", "bounced", "bounced"},
		{"newsletter=false", "no", "no"},
		{"unsubscribed=true", "no", "no"},
		{"unsubscribed_at=2025-01-02", "no", "no"},
		{"segment=unsubscribed", "no", "no"},
		{"status=unsubscribed/dt=2025-01-02", "no", "no"},
		{"status=unsubscribed/export", "no", "no"},
		{"status=subscribed", "agreed", "agreed"},
		{"status=final", "UNKNOWN_STATUS", "agreed"},
		{"status=final/export", "agreed", "agreed"},
		{"unsubscribed=false", "agreed", "agreed"},
		{"country=NO", "agreed", "agreed"},
	} {
		folder := filepath.Join(writeFolder(t, tt.folder+"/data_0.csv", datedConsent), tt.folder)
		equal(t, tt.folder, outcomesOf(t, openList(t, exportOptions, folder)), tt.ofFolder)

		file := filepath.Join(folder, "data_0.csv")
		equal(t, "a file in "+tt.folder, outcomesOf(t, openList(t, exportOptions, file)), tt.ofFile)
	}
}

// TestAmbiguousFolderWithdrawsNobody checks that directory names that may describe the files, such
// as "failed", produce no withdrawals. Inside an export, such a name may also describe the people,
// so their consents are held for review.
func TestAmbiguousFolderWithdrawsNobody(t *testing.T) {
	for _, name := range []string{
		"failed", "Inactive", "rejected", "removed", "cancelled", "deleted", "disabled", "drop",
		"OUT", "failed_2026-05-01", "rejected rows", "removed duplicates", "not_processed",
		"gelöscht", "invalid", "invalid_rows", "cleaned", "junk", "on-hold", "objects",
	} {
		root := writeFolder(t, name+"/list.csv", datedConsent)
		for _, path := range []string{
			filepath.Join(root, name), filepath.Join(root, name, "list.csv"),
			writeList(t, name+".zip", packZIP(t, "list.csv", datedConsent)),
		} {
			equal(t, path, outcomesOf(t, openList(t, exportOptions, path)), "agreed")
		}

		got := outcomesOf(t, openList(t, exportOptions, root))
		equal(t, name+" within an export", got, "UNKNOWN_STATUS")
	}
}

func TestWorkingDirectoryNameIsIgnored(t *testing.T) {
	root := writeFolder(t, "unsubscribed/list.csv", datedConsent)
	t.Chdir(filepath.Join(root, "unsubscribed"))
	equal(t, "the row", outcomesOf(t, openList(t, exportOptions, "list.csv")), "agreed")
}

func TestPartitionAboveNamedPathGivesNoConsent(t *testing.T) {
	root := writeFolder(t, "status=subscribed/export/data_0.csv", "email\ncy@example.com\n")
	err := openError(t, exportOptions, filepath.Join(root, "status=subscribed", "export"))
	hasText(t, "the error", err, "no consent or opt-out column")
}

func TestAnswersInFolderOfOptOutsAreSkipped(t *testing.T) {
	root := writeFolder(t, "unsubscribed/part-0.csv", datedConsent,
		"unsubscribed/consentd-answers.yaml", "[]\n")
	list := openList(t, exportOptions, filepath.Join(root, "unsubscribed"))
	equal(t, "the row", outcomesOf(t, list), "no")
}

func TestNamedPartitionsAreToldApart(t *testing.T) {
	root := writeFolder(t, "status=unsubscribed/data_0.csv", datedConsent,
		"status=unsubscribed/more", datedConsent, "status=subscribed/data_0.csv", datedConsent)
	paths := []string{
		filepath.Join(root, "status=unsubscribed"), filepath.Join(root, "status=subscribed"),
	}

	var got []string
	for _, row := range readAll(t, openList(t, exportOptions, paths...)) {
		got = append(got, row.File+": "+outcome(row))
	}
	equal(t, "the rows", got, []string{
		"status=unsubscribed/data_0.csv: no", "status=unsubscribed/more: no",
		"status=subscribed/data_0.csv: agreed",
	})
}

func TestAllRowsAppliesToPartsOfNamedFolder(t *testing.T) {
	o := exportOptions
	o.AllRows = consentv1.EventKind_EVENT_KIND_SUPPRESSED

	for _, folder := range []string{"unsubscribed", "removed duplicates", "status=subscribed"} {
		root := writeFolder(t, folder+"/part-0.csv", datedConsent, folder+"/part-1.csv", datedConsent)
		for _, row := range readAll(t, openList(t, o, filepath.Join(root, folder))) {
			hasText(t, row.File, formatRow(row), "suppressed")
		}
	}
}
