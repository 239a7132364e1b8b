// Package cgroup finds the control groups of the process, in versions 1 and 2, and reads their CPU
// quota. It reads Linux's /proc and /sys, and finds no group on other systems.
package cgroup

import (
	"io/fs"
	"path"
	"slices"
	"strings"
)

// mountPoint is the root of the cgroup v2 hierarchy, and the parent of the v1 hierarchies.
const mountPoint = "sys/fs/cgroup"

// Group is a control group that contains the process.
type Group struct {
	Dir      string // the group's directory, relative to the file system root
	IsV2     bool
	IsParent bool // the group is an ancestor of the process's own group
}

// Find returns the groups in which a controller, such as "memory", may limit the process: its own
// group and all visible parents. root is the root of the file system.
func Find(root fs.FS, controller string) []Group {
	memberships, _ := fs.ReadFile(root, "proc/self/cgroup") // only Linux has it

	var groups []Group
	for line := range strings.Lines(string(memberships)) {
		// A line is ID:CONTROLLERS:PATH. Version 2 has the id 0, and lists no controllers.
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(fields) < 3 {
			continue
		}

		id, controllers, name := fields[0], fields[1], fields[2]
		switch {
		case id == "0":
			groups = append(groups, hierarchy(root, Group{Dir: mountPoint, IsV2: true}, name)...)
		case slices.Contains(strings.Split(controllers, ","), controller):
			// Controllers that share a hierarchy are mounted as "cpu,cpuacct", usually with a link
			// for each of them.
			top := Group{Dir: path.Join(mountPoint, controller)}
			if !exists(root, top.Dir) {
				top.Dir = path.Join(mountPoint, controllers)
			}
			groups = append(groups, hierarchy(root, top, name)...)
		}
	}
	return groups
}

// hierarchy returns the named cgroup and its ancestors, up to top. It skips missing directories,
// because a container without a cgroup namespace sees the host's path although its own cgroup is
// mounted at top.
func hierarchy(root fs.FS, top Group, name string) []Group {
	var groups []Group
	for name = path.Clean("/" + name); ; name = path.Dir(name) {
		if dir := path.Join(top.Dir, name); exists(root, dir) {
			groups = append(groups, Group{Dir: dir, IsV2: top.IsV2, IsParent: len(groups) > 0})
		}

		if name == "/" {
			return groups
		}
	}
}

func exists(root fs.FS, name string) bool {
	_, err := fs.Stat(root, name)
	return err == nil
}
