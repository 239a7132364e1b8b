package sockowner

import (
	"cmp"
	"errors"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// errUnmapped is returned for the id that all users from outside a user namespace share.
var errUnmapped = errors.New("it may belong to anybody outside the server's user namespace")

// namespaceIDs describes the user ids of a user namespace. See user_namespaces(7).
type namespaceIDs struct {
	uidMap   string // the content of /proc/self/uid_map
	overflow string // the id that the kernel reports for an unmapped user
}

// ownIDs returns the ids of this process's namespace. Without /proc, it assumes that some users are
// unmapped, and get the kernel's default id.
var ownIDs = sync.OnceValue(func() namespaceIDs {
	uidMap, _ := os.ReadFile("/proc/self/uid_map")
	overflow, _ := os.ReadFile("/proc/sys/kernel/overflowuid")
	return namespaceIDs{string(uidMap), cmp.Or(strings.TrimSpace(string(overflow)), "65534")}
})

// user returns an id that the kernel has reported, unless it may stand for several users.
func (n namespaceIDs) user(uid uint32) (int, error) {
	mapsAll := slices.Equal(strings.Fields(n.uidMap), []string{"0", "0", "4294967295"})
	if !mapsAll && strconv.FormatUint(uint64(uid), 10) == n.overflow {
		return 0, errUnmapped
	}
	return int(uid), nil
}
