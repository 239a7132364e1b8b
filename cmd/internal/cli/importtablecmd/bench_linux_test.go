package importtablecmd_test

import (
	"bufio"
	"compress/gzip"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testwait"
)

var benchRows = flag.Int("rows", 200_000, "rows in each table of BenchmarkImportTable")

// BenchmarkImportTable imports a table into a new replica. It reports the command's CPU time as a
// fraction of the replica's, and the command's peak memory.
func BenchmarkImportTable(b *testing.B) {
	const answers = "--answer ads,analytics,picks "
	random := rand.New(rand.NewPCG(1, 1))
	isYes := func() bool { return random.IntN(4) > 0 }
	at := func() string {
		age := time.Hour + time.Duration(random.Int64N(int64(365*24*time.Hour)))
		return time.Now().Add(-age).UTC().Format("2006-01-02 15:04:05.999999-07")
	}

	for _, table := range []struct {
		name, header, flags string
		row                 func(w io.Writer, n int)
	}{
		{"wide.csv", "id,ads,analytics,picks,at\n", answers + "--updated-at at", func(w io.Writer, n int) {
			fmt.Fprintf(w, "%d,%t,%t,%t,%s\n", n, isYes(), isYes(), isYes(), at())
		}},
		{"wide.jsonl.gz", "", answers + "--chosen-at at", func(w io.Writer, n int) {
			fmt.Fprintf(w, `{"id":%d,"ads":%t,"analytics":%t,"picks":%t,"at":%q}`+"\n", n, isYes(), isYes(),
				isYes(), at())
		}},
		{"log.csv", "id,purpose,ok,at\n", "--purpose purpose --answer ok --chosen-at at", func(w io.Writer, _ int) {
			fmt.Fprintf(w, "%d,%s,%t,%s\n", 1+random.IntN(*benchRows/4), permissions[random.IntN(3)], isYes(), at())
		}},
		// One consent per new id is the cheapest workload for the replica.
		{"consents.csv", "id,from\n", "--permission ads --granted-at from --revoked-at=", func(w io.Writer, n int) {
			fmt.Fprintf(w, "%d,%s\n", n, at())
		}},
	} {
		b.Run(table.name, func(b *testing.B) {
			path := filepath.Join(b.TempDir(), table.name)
			writeRows(b, path, table.header, table.row)

			var client, server *os.ProcessState
			for b.Loop() {
				client, server = importIntoNewReplica(b, command(path, table.flags))
			}

			b.ReportMetric(float64(*benchRows*b.N)/b.Elapsed().Seconds(), "rows/s")
			b.ReportMetric(cpuSeconds(client)/cpuSeconds(server), "cli/server-CPU")
			b.ReportMetric(float64(client.SysUsage().(*syscall.Rusage).Maxrss)/1024, "cli-MiB")
		})
	}
}

func cpuSeconds(p *os.ProcessState) float64 { return (p.UserTime() + p.SystemTime()).Seconds() }

func writeRows(b *testing.B, path, header string, row func(w io.Writer, n int)) {
	file, err := os.Create(path)
	if err != nil {
		b.Fatal(err)
	}
	defer file.Close()

	to := io.Writer(file)
	if filepath.Ext(path) == ".gz" {
		zipped := gzip.NewWriter(file)
		defer zipped.Close()
		to = zipped
	}

	w := bufio.NewWriter(to)
	w.WriteString(header)
	for n := range *benchRows {
		row(w, n+1)
	}
	if err := w.Flush(); err != nil {
		b.Fatal(err)
	}
}

// importIntoNewReplica runs an import against a new replica and returns the exit states of both
// processes. Only the import is timed.
func importIntoNewReplica(b *testing.B, args []string) (client, server *os.ProcessState) {
	b.StopTimer()
	defer b.StartTimer()

	program, err := clitest.Plain()
	if err != nil {
		b.Fatal(err)
	}
	dir := b.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "policy.yaml"), []byte(policy), 0o600); err != nil {
		b.Fatal(err)
	}
	addr := "unix://" + filepath.Join(clitest.Dir, "bench.sock")

	replica := testexec.CommandContext(b.Context(), program,
		"serve", "--data-dir", "data", "--policy", "policy.yaml",
		"--listen", addr, "--ops-listen", "127.0.0.1:0", "--ready-file", "ready")
	replica.Dir = dir
	if err := replica.Start(); err != nil {
		b.Fatal(err)
	}
	testwait.For(b, "the replica to be ready", func() bool {
		_, err := os.Stat(filepath.Join(dir, "ready"))
		return err == nil
	})

	importer := testexec.CommandContext(b.Context(), program, append(args, "--addr", addr)...)
	b.StartTimer()
	out, err := importer.CombinedOutput()
	b.StopTimer()

	replica.Process.Signal(syscall.SIGTERM)
	replica.Wait()
	if err != nil {
		b.Fatalf("import-table failed: %v\n%s", err, out)
	}
	return importer.ProcessState, replica.ProcessState
}
