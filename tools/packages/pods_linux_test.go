package main

import (
	"fmt"
	"path"
	"strings"
	"testing"
)

// workload holds the StatefulSet or Deployment fields that the tests use.
type workload struct {
	Spec struct {
		Replicas    int
		ServiceName string `yaml:"serviceName"`
		Template    struct{ Spec podSpec }
	}
}

type podSpec struct {
	Containers     []container
	InitContainers []container `yaml:"initContainers"`
	Volumes        []volume
}

type volume struct {
	Name   string
	Secret struct {
		Name string `yaml:"secretName"`
	}
	Claim struct {
		Name string `yaml:"claimName"`
	} `yaml:"persistentVolumeClaim"`
	EmptyDir *struct{} `yaml:"emptyDir"`
}

type container struct {
	Image        string
	Args         []string
	Env          []struct{ Name, Value string }
	VolumeMounts []struct {
		Name      string
		MountPath string `yaml:"mountPath"`
	} `yaml:"volumeMounts"`
}

// pod emulates a Kubernetes pod with a loopback address and a root directory per container. Its
// secrets and volume claims are directories created by testdata/kubernetes.sh.
type pod struct {
	podSpec

	name, namespace, address string
	hosts                    string // content of the pod's /etc/hosts
}

// unpack returns a script that populates a container's root directory from its image and volumes.
func (p pod) unpack(c container, root string) string {
	var script strings.Builder
	fmt.Fprintf(&script, `mkdir -p %[1]s/etc %[1]s.image
		tar -xf /opt/v0.2.0/%[2]s_*_image.tar -C %[1]s.image
		tar -xzf "$(find %[1]s.image/blobs -type f -size +1M)" -C %[1]s
		echo '%[3]s' >%[1]s/etc/hosts
		echo 'hosts: files' >%[1]s/etc/nsswitch.conf
		`, root, c.program(), p.hosts)

	volumes := map[string]volume{}
	for _, v := range p.Volumes {
		volumes[v.Name] = v
	}
	for _, mount := range c.VolumeMounts {
		target := root + mount.MountPath
		fmt.Fprintf(&script, "install -d -o 65532 %s\n", target)

		switch v := volumes[mount.Name]; {
		case v.Secret.Name != "":
			source := path.Join("/mnt", p.namespace, v.Secret.Name)
			fmt.Fprintf(&script, "install -m 440 -g 65532 -t %s %s/*\n", target, source)
		case v.Claim.Name != "":
			source := path.Join("/mnt", p.namespace, v.Claim.Name)
			fmt.Fprintf(&script, "install -d -o 65532 %s\nmount --bind %[1]s %s\n", source, target)
		case v.EmptyDir != nil: // shared by the pod's containers
			source := path.Join("/pods", p.name+".volumes", v.Name)
			fmt.Fprintf(&script, "install -d -o 65532 %s\nmount --bind %[1]s %s\n", source, target)
		}
	}
	return script.String()
}

// command returns the shell command that runs a container with its environment, user and arguments.
func (p pod) command(c container, root string) string {
	words := []string{"env"}
	for _, variable := range c.Env {
		words = append(words, variable.Name+"="+variable.Value)
	}
	words = append(words, "chroot", "--userspec=65532:65532", root, "/usr/bin/"+c.program())
	words = append(words, c.Args...)

	return strings.NewReplacer(
		"$(POD_NAME)", p.name, "$(POD_NAMESPACE)", p.namespace,
		"=0.0.0.0:", "="+p.address+":", "=127.0.0.1:", "="+p.address+":",
	).Replace("'" + strings.Join(words, "' '") + "'")
}

func (c container) program() string {
	program, _, _ := strings.Cut(path.Base(c.Image), ":")
	return program
}

// start runs a container in the background, with /pods/NAME as its root.
func (m *machine) start(t *testing.T, p pod, c container) {
	t.Helper()
	root := "/pods/" + p.name
	m.run(t, p.unpack(c, root)+"setsid "+p.command(c, root)+" >"+root+".log 2>&1 </dev/null &\n"+
		"echo $! >"+root+".pid")
}

// kill kills a pod's container but keeps its volumes.
func (m *machine) kill(t *testing.T, name string) {
	t.Helper()
	pid := "$(cat /pods/" + name + ".pid)"
	m.run(t, "kill -KILL "+pid)
	m.await(t, "test ! -e /proc/"+pid)
}

// await retries a command until it succeeds. After a minute, it fails the test and prints the pod
// logs.
func (m *machine) await(t *testing.T, command string) {
	t.Helper()
	m.run(t, `end=$(($(date +%s) + 60))
		until `+command+`; do
			[ "$(date +%s)" -lt $end ] || { tail /pods/*.log; exit 1; }
			sleep 0.1
		done`)
}
