package chaos

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// sendSignals sends SIGHUP and SIGPIPE to all processes, which must keep running.
func (r *run) sendSignals(*rand.Rand) func() {
	all := r.running()
	for _, s := range r.sidecars {
		if s.process != nil && !s.stopped {
			all = append(all, s.replica)
		}
	}
	for _, o := range all {
		// Skip processes that are still starting, because they may not ignore the signals yet.
		if _, err := os.Stat(filepath.Join(o.dir, o.id+".ready")); err == nil {
			o.process.Signal(syscall.SIGHUP)
			o.process.Signal(syscall.SIGPIPE)
			r.countEffect()
		}
	}
	return func() { r.checkAlive("SIGHUP and SIGPIPE", all...) }
}

// current returns the replicas that are running the current version.
func (r *run) current() []*replica {
	return slices.DeleteFunc(r.running(), func(o *replica) bool { return o.program != "" })
}

// checkAlive records an error for each process that has exited unexpectedly.
func (r *run) checkAlive(after string, all ...*replica) {
	for _, o := range all {
		if o.ended() {
			r.unexpected.add(fmt.Errorf("%s exited unexpectedly after %s", o.id, after))
		}
	}
}

// ignoreLog restarts a replica with its log redirected to a full pipe that is never drained. The
// pipe is closed when the fault ends, and the replica must keep running.
func (r *run) ignoreLog(d *rand.Rand) func() {
	all := r.current()
	if len(all) == 0 {
		return nil
	}
	target := all[d.IntN(len(all))]
	reader, writer, err := os.Pipe()
	if err != nil {
		r.t.Fatal(err)
	}
	defer writer.Close()
	for err == nil { // fill the pipe
		if err = writer.SetWriteDeadline(time.Now().Add(time.Millisecond)); err == nil {
			_, err = writer.Write(make([]byte, os.Getpagesize()))
		}
	}
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		r.t.Fatal(err)
	}
	target.kill()
	target.output = writer
	target.start()
	r.countEffect()
	return func() {
		reader.Close()
		r.checkAlive("its log pipe filled up", target)
	}
}

// blockIO is the cgroup directory for block I/O throttling.
const blockIO = "/sys/fs/cgroup/blkio"

// diskThrottle is a cgroup that limits the writes of its processes to one disk.
type diskThrottle struct{ group, device string }

// newDiskThrottle creates a throttle without limits for the disk of dir. It requires root, cgroup
// v1, and a disk that the kernel can throttle.
func newDiskThrottle(dir, name string) (diskThrottle, error) {
	var disk unix.Stat_t
	if err := unix.Stat(dir, &disk); err != nil {
		return diskThrottle{}, err
	}

	number := uint64(disk.Dev) //nolint:unconvert // an int32 on macOS
	throttle := diskThrottle{
		group:  filepath.Join(blockIO, fmt.Sprintf("consentd-chaos-%d-%s", os.Getpid(), name)),
		device: fmt.Sprintf("%d:%d", unix.Major(number), unix.Minor(number)),
	}
	if err := os.Mkdir(throttle.group, 0o755); err != nil {
		return diskThrottle{}, err
	}
	if err := throttle.limit("write_iops_device", 0); err != nil {
		return diskThrottle{}, errors.Join(err, os.Remove(throttle.group))
	}
	return throttle, nil
}

// limit sets one of the limits. 0 removes it.
func (d diskThrottle) limit(file string, most int) error {
	return os.WriteFile(filepath.Join(d.group, "blkio.throttle."+file),
		fmt.Appendf(nil, "%s %d", d.device, most), 0)
}

// withoutImpossibleFaults removes the slow disks from a plan if this machine can't inject them. The
// other steps are unchanged, so a seed selects them on every machine.
func withoutImpossibleFaults(t *testing.T, plan Plan) Plan {
	t.Helper()
	isSlowDisk := func(s Step) bool { return s.Fault == slowDisk }
	if !slices.ContainsFunc(plan, isSlowDisk) {
		return plan
	}

	probe, err := newDiskThrottle(t.TempDir(), "probe")
	if err != nil {
		t.Logf("leaving out the fault %q: %v", slowDisk, err)
		return slices.DeleteFunc(plan, isSlowDisk)
	}
	_ = os.Remove(probe.group)
	return plan
}

// slowDisk throttles a replica's disk to a few writes per second or less.
func (r *run) slowDisk(d *rand.Rand) func() {
	all := r.running()
	if len(all) == 0 {
		return nil
	}
	target := all[d.IntN(len(all))]
	if leader := r.knownLeader(); leader != nil && d.IntN(2) == 0 {
		target = leader
	}
	throttle, err := newDiskThrottle(r.dir, target.id)
	if err != nil { // an overlapping step already throttles the replica
		return nil
	}
	slow := throttle.limit("write_iops_device", 2+d.IntN(30))
	if d.IntN(2) == 0 {
		slow = throttle.limit("write_bps_device", 512) // 8s per page
	}
	move := func(to string) error {
		return os.WriteFile(filepath.Join(to, "cgroup.procs"),
			[]byte(strconv.Itoa(target.process.PID())), 0)
	}
	if slow == nil && move(throttle.group) == nil {
		r.countEffect()
	}
	return func() {
		_ = throttle.limit("write_iops_device", 0)
		_ = throttle.limit("write_bps_device", 0)
		if target.process != nil {
			_ = move(blockIO)
		}
		_ = os.Remove(throttle.group)
	}
}
