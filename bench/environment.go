package bench

import (
	"context"
	"fmt"
	"os"
	"path"
	"runtime"
	"strconv"
	"strings"

	"github.com/consentd/consentd/bench/report"
	"github.com/consentd/consentd/internal/api/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// environmentOf describes the generator's machine. Values unknown to the system are empty.
func environmentOf(o *Options) report.Environment {
	e := report.Environment{
		Version:    o.Version,
		Commit:     o.Commit,
		Toolchain:  runtime.Version(),
		Kernel:     runtime.GOOS + " " + runtime.GOARCH,
		Processors: runtime.GOMAXPROCS(0),
		SameHost:   o.local(),
		Processor:  fileField("/proc/cpuinfo", "model name"),
		Load:       firstWords("/proc/loadavg", 3),
	}
	if release := firstWords("/proc/sys/kernel/osrelease", 1); release != "" {
		e.Kernel = "Linux " + release + " " + runtime.GOARCH
	}
	memory := strings.TrimSuffix(fileField("/proc/meminfo", "MemTotal"), " kB")
	if kib, err := strconv.ParseFloat(memory, 64); err == nil {
		e.MemoryGiB = kib / (1 << 20)
	}
	limits := []string{fmt.Sprintf("GOMAXPROCS %d", e.Processors)}
	if files := openFileLimit(); files != 0 {
		limits = append(limits, fmt.Sprintf("open files %d", files))
	}
	_, group, _ := strings.Cut(firstWords("/proc/self/cgroup", 1), "::")
	for _, name := range []string{"cpu.max", "memory.max"} {
		if value := firstWords(path.Join("/sys/fs/cgroup", group, name), 2); value != "" {
			limits = append(limits, name+" "+value)
		}
	}
	e.Limits = strings.Join(limits, ", ")
	return e
}

// fileField returns the value of the first "name: value" line of a file.
func fileField(file, name string) string {
	text, _ := os.ReadFile(file) // empty on error
	for line := range strings.Lines(string(text)) {
		if key, value, _ := strings.Cut(line, ":"); strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

func firstWords(file string, n int) string {
	text, _ := os.ReadFile(file) // empty on error
	words := strings.Fields(string(text))
	return strings.Join(words[:min(n, len(words))], " ")
}

// serverInfo describes the server's version, cluster size and staleness bound. For a sidecar, it
// describes the upstream cluster.
func (l *load) serverInfo(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, l.o.Timeout)
	defer cancel()

	// Mark the call as optional, so that the server doesn't log its rejection.
	ctx = metadata.AppendToOutgoingContext(ctx, apierrors.OptionalCallHeader, "1")
	cluster, err := consentv1.NewClusterServiceClient(l.conns[0]).GetClusterStatus(
		ctx, &consentv1.GetClusterStatusRequest{},
	)
	if status.Code(err) == codes.PermissionDenied {
		// This is expected for a tenant-scoped token, which can't have the observe role.
		return "version not shown (requires the observe role)"
	}
	if err != nil {
		return "version unknown: " + errorKind(err)
	}

	version := "unknown"
	for _, m := range cluster.GetMembers() {
		if m.GetId() == cluster.GetNodeId() {
			version = m.GetVersion()
		}
	}
	return fmt.Sprintf(
		"version %s, cluster size %d, staleness bound %s", version, len(cluster.GetMembers()),
		cluster.GetMaxStaleness().AsDuration(),
	)
}
