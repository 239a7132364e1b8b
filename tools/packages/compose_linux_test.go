//go:build extra

package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// service is a service in the output of "docker compose config".
type service struct {
	Build       any
	DependsOn   map[string]any `json:"depends_on"`
	Command     []string
	Environment map[string]string
	Healthcheck struct{ Test []string }
	Volumes     []struct {
		Source, Target string
		ReadOnly       bool `json:"read_only"`
	}
}

// composeProject emulates a container engine. Each service gets the image as its root directory and
// a network namespace on an isolated bridge.
type composeProject struct {
	*machine
	services map[string]service
}

// TestCompose runs the commands of deploy/compose.yaml and its guide, including "docker run".
func TestCompose(t *testing.T) {
	p := newComposeProject(t)
	servers := []string{"consentd-1", "consentd-2", "consentd-3", "sidecar"}
	p.up(t, servers...)

	guide := readFile(t, "../../deploy/compose.md")
	p.run(t, strings.NewReplacer(
		"docker compose up --wait", "", "docker compose run --rm -T cli", p.consentd("cli"),
	).Replace(commands(t, guide, "Start a cluster", 0)))
	check := strings.NewReplacer(
		"docker compose cp setup:", "cp -r ", "curl", inNetwork("sidecar")+"curl",
	).Replace(commands(t, guide, "Start a cluster", 1))
	p.await(t, "("+check+") | grep NO_CONSENT")

	p.run(t, "PYTHONPATH=$(echo /opt/v0.2.0/consentd-*.whl) "+inNetwork("cli")+`python3 -c '
import datetime, consentd
c = consentd.Consentd("https://sidecar:7436", token_file="/keys/app/token", ca="/keys/app/ca.pem")
c.record_form("user-42", {"recommendations/web": False}, reference="forms/1", source="settings",
    method="web_form", submitted_at=datetime.datetime.now(datetime.timezone.utc))
c.erase("user-43")'`)
	p.await(t, inNetwork("cli")+"curl -s --cacert /keys/app/ca.pem --json {} "+
		"https://sidecar:7436/v1/check | grep UNAUTHENTICATED")

	for _, name := range servers {
		p.await(t, inNetwork("cli")+
			"curl -sf --cacert /keys/app/ca.pem https://"+name+":7434/readyz")
	}
	if cli := p.services["cli"]; cli.Build != nil || len(cli.DependsOn) > 0 {
		t.Errorf("service cli = %+v, want no build or depends_on (their output would corrupt a "+
			"backup)", cli)
	}

	// The keys and the opt-out must survive a restart.
	for _, name := range servers {
		p.kill(t, name)
	}
	p.up(t, servers...)
	p.await(t, "("+check+") | grep REFUSED")

	p.startService(t, "consentd")
	p.await(t, inNetwork("cli")+"curl -sf -H 'Host: localhost' http://consentd:7436/readyz")
	p.await(t, inNetwork("cli")+"curl -s http://consentd:7436/readyz | grep FOREIGN_SITE")
	p.run(t, p.consentd("consentd")+" record grant user-42 recommendations/web "+
		"--method web_form --source sign-up --proof forms/1")
	p.run(t, "echo user-42 | "+p.consentd("consentd")+
		" segment recommendations/web --in - | grep -x user-42")
}

func newComposeProject(t *testing.T) *composeProject {
	t.Helper()
	compose := exec.CommandContext(t.Context(), "docker-compose",
		"--file=../../deploy/compose.yaml", "--profile=cli", "config", "--format=json")
	compose.Stderr = t.Output()
	out, err := compose.Output()
	if err != nil {
		t.Fatal(err)
	}
	var config struct{ Services map[string]service }
	if err := json.Unmarshal(out, &config); err != nil {
		t.Fatal(err)
	}
	dev := regexp.MustCompile(`docker run .* \\\n +(serve .*)`).FindStringSubmatch(
		readFile(t, "../../deploy/compose.md"))
	config.Services["consentd"] = service{Command: strings.Fields(dev[1])}

	p := &composeProject{newMachine(t, "engine", t.TempDir()), config.Services}
	build(t, "v0.2.0")
	p.run(t, `dpkg --install /opt/v0.2.0/consentd_*.deb
		mkdir -p /src/deploy /networks
		cat >/src/deploy/compose-setup.sh <<'EOF'`+"\n"+
		readFile(t, "../../deploy/compose-setup.sh")+"EOF")
	p.createNetwork(t)

	hosts := p.run(t, "cat /etc/hosts")
	for name, s := range p.services {
		// The setup service needs a full Linux distribution, so it runs directly on the test
		// machine.
		root, script := "", ""
		if name != "setup" {
			root = "/pods/" + name
			script = pod{hosts: hosts}.unpack(container{Image: "consentd"}, root)
		}
		p.run(t, script+s.mountVolumes(root))
	}
	return p
}

func (p *composeProject) createNetwork(t *testing.T) {
	t.Helper()
	create := func(name string) string {
		return fmt.Sprintf("touch /networks/%s; unshare --net=/networks/%[1]s true\n", name)
	}
	bridge := inNetwork("bridge")
	p.run(t, create("bridge")+bridge+"ip link add br0 up type bridge")

	for i, name := range slices.Sorted(maps.Keys(p.services)) {
		p.run(t, create(name)+fmt.Sprintf(`
			%[1]s ip link add %[3]s up master br0 type veth peer name eth0 netns /networks/%[3]s
			%[2]s sh -ec 'ip addr add %[4]s/24 dev eth0; ip link set eth0 up; ip link set lo up'
			echo %[4]s %[3]s >>/etc/hosts`, bridge, inNetwork(name), name, fmt.Sprint("192.0.2.", i+1)))
	}
}

func inNetwork(name string) string { return "nsenter --net=/networks/" + name + " " }

// mountVolumes returns the script that mounts a service's volumes. As with Docker, a new volume
// inherits the owner of the image's directory.
func (s service) mountVolumes(root string) (script string) {
	for _, v := range s.Volumes {
		options := "bind"
		if v.ReadOnly {
			options += ",ro"
		}
		script += fmt.Sprintf(`mkdir -p %[2]s
			test -d /mnt/%[1]s || cp -a %[2]s /mnt/%[1]s
			mount -o %[3]s /mnt/%[1]s %[2]s
			`, v.Source, root+v.Target, options)
	}
	return script
}

// consentd returns the command that runs the image's entry point in a service's container.
func (p *composeProject) consentd(name string) string {
	command := inNetwork(name) + "env"
	for key, value := range p.services[name].Environment {
		command += " " + key + "=" + value
	}
	return command + " chroot --userspec=65532:65532 /pods/" + name + " consentd"
}

func (p *composeProject) startService(t *testing.T, name string) {
	t.Helper()
	p.run(t, fmt.Sprintf("setsid %s %s >/pods/%s.log 2>&1 </dev/null &\necho $! >/pods/%[3]s.pid",
		p.consentd(name), strings.Join(p.services[name].Command, " "), name))
}

// up runs the setup service, starts the named services and waits for their health checks to pass.
func (p *composeProject) up(t *testing.T, names ...string) {
	t.Helper()
	p.run(t, strings.Join(p.services["setup"].Command, " "))
	for _, name := range names {
		p.startService(t, name)
	}
	for _, name := range names {
		check := strings.Join(p.services[name].Healthcheck.Test, " ")
		p.await(t, strings.Replace(check, "CMD consentd", p.consentd(name), 1))
	}
}
