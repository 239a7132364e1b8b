package main

import (
	"fmt"
	"regexp"
	"runtime"
	"strings"
	"testing"
)

// standIns adapts the guide's commands to the test machines. Each machine listens on its own
// loopback address, and scp copies through a shared directory.
const standIns = `
sed -i -E "s/(0\.0\.0\.0|127\.0\.0\.1):/$(hostname):/" /etc/consentd/*.yaml || true
scp() {
	for target; do :; done
	target=${target#root@}
	mkdir -p "/mnt/${target%%:*}"
	while [ $# -gt 1 ]; do
		cp "$1" "/mnt/${target%%:*}/"
		shift
	done
}
`

// TestDeploymentGuide runs the commands in deploy/README.md verbatim on five test machines.
func TestDeploymentGuide(t *testing.T) {
	page := readFile(t, "../../deploy/README.md")
	page = strings.ReplaceAll(page, "amd64", runtime.GOARCH)
	shared := t.TempDir()
	machines := map[string]*machine{}
	names := []string{"consentd-1", "consentd-2", "consentd-3", "app-1", "app-2"}
	for _, name := range names {
		machines[name] = newMachine(t, name, shared)
	}
	hosts := ""
	for i, name := range names {
		hosts += machines[names[0]].address(i+1) + " " + name + "\n"
	}
	build(t, "v0.2.0")
	for name, m := range machines {
		install := commands(t, page, "1. Install", 0)
		if name == "app-1" {
			install = commands(t, page, "4. Start", 0)
		}
		m.run(t, "cat >/etc/hosts <<EOF\n127.0.0.1 localhost\n"+hosts+"EOF\ncd /opt/v0.2.0\n"+install)
	}

	admin := machines["consentd-1"]
	const keys = "cd /root/consentd-keys\n"
	admin.run(t, "cd /root\n"+certificateRecipe(t)+commands(t, page, "2. Create keys", 0))
	admin.run(t, keys+standIns+commands(t, page, "3. Start", 0))
	for _, name := range names[:3] {
		machines[name].run(t, "cp /mnt/$(hostname)/* /etc/consentd/\n"+standIns+
			commands(t, page, "3. Start", 1))
	}
	admin.run(t, keys+commands(t, page, "3. Start", 2))
	if got := admin.run(
		t, keys+commands(t, page, "3. Start", 3),
	); !strings.Contains(got, "REASON_NO_CONSENT") {
		t.Errorf("HTTP check on the replica = %q, want it to contain REASON_NO_CONSENT", got)
	}

	admin.run(t, keys+"cp shop.token /mnt/consentd-1/")
	for _, name := range names[3:] {
		admin.run(t, keys+standIns+strings.ReplaceAll(commands(t, page, "4. Start", 1), "app-1", name))
	}
	t.Run("sidecar", func(t *testing.T) {
		app, address := machines["app-1"], machines[names[0]].address(4)
		got := app.run(t, "cp /mnt/$(hostname)/* /etc/consentd/\n"+standIns+
			strings.ReplaceAll(commands(t, page, "4. Start", 2), "127.0.0.1", address))
		if !strings.Contains(got, "REASON_NO_CONSENT") {
			t.Fatalf("HTTP check on the sidecar = %q, want it to contain REASON_NO_CONSENT", got)
		}
		askFromLanguages(t, app, "http://"+address+":7446")
		const socket = "unix:///run/consentd-sidecar/http.sock"
		if settings := app.run(t, "cat /etc/consentd/sidecar.yaml"); !strings.Contains(settings, socket) {
			t.Errorf("sidecar.yaml does not mention %s:\n%s", socket, settings)
		}
		app.run(t, `sed -i 's,^http_listen: .*,http_listen: `+socket+`,' /etc/consentd/sidecar.yaml
			systemctl restart consentd-sidecar`)
		askFromLanguages(t, app, socket)
		checkSize(t, app)
	})
	t.Run("released sidecar", func(t *testing.T) { useReleasedSidecar(t, machines["app-2"]) })
}

// askFromLanguages runs a check with the Python, JavaScript and PHP client packages.
func askFromLanguages(t *testing.T, m *machine, url string) {
	t.Helper()
	for program, script := range map[string]string{
		"python3": `PYTHONPATH=$(echo /opt/v0.2.0/consentd-*.whl) python3 -c '
from consentd import Consentd
print(Consentd("URL").check("anna@example.com", "recommendations/web").reason)'`,
		"node": `mkdir -p /node/node_modules/consentd && cd /node
tar -xmzf /opt/v0.2.0/consentd-*.tgz --strip-components=1 -C node_modules/consentd
node -e '(async () => {
	try {
		const { Consentd } = require("consentd");
		await new Consentd("URL").check("anna@example.com", "recommendations/web");
	} catch (error) {
		console.log(error.reason);
	}
})()'`,
		"php": `mkdir -p /php && cd /php && python3 -m zipfile -e /opt/v0.2.0/consentd-php-*.zip .
php -r 'spl_autoload_register(fn ($class) => require "src/" . substr($class, 9) . ".php");
try {
	(new Consentd\Consentd("URL"))->check("anna@example.com", "recommendations/web");
} catch (Consentd\Denied $denied) {
	echo $denied->reason;
}'`,
	} {
		if _, err := m.try(t, "command -v "+program); err != nil {
			t.Logf("%s isn't installed", program)
			continue
		}
		got, err := m.try(t, strings.ReplaceAll(script, "URL", url))
		if err != nil || strings.TrimSpace(got) != "NO_CONSENT" {
			t.Errorf("%s client: check via %s = %q, %v, want NO_CONSENT", program, url, got, err)
		}
	}
}

// checkSize checks that the sidecar stays small on disk and in memory, which is the reason for
// shipping a separate binary.
func checkSize(t *testing.T, m *machine) {
	t.Helper()
	const maxBytes, maxResident = 22_000_000, 30_000
	var bytes, resident int
	text := m.run(t, `stat -c %s /usr/bin/consentd-sidecar
		sed -n 's/^VmRSS:\(.*\) kB/\1/p' "/proc/$(cat /run/consentd-sidecar.pid)/status"`)
	if _, err := fmt.Sscan(text, &bytes, &resident); err != nil {
		t.Fatalf("failed to parse the size and RSS from %q: %v", text, err)
	}
	t.Logf("sidecar binary: %d bytes, RSS: %d kB", bytes, resident)
	if bytes > maxBytes || resident > maxResident {
		t.Errorf("sidecar size = %d bytes, RSS = %d kB, want at most %d bytes and %d kB",
			bytes, resident, maxBytes, maxResident)
	}
}

// useReleasedSidecar simulates an upgrade by running the new consentd package with the sidecar's
// systemd unit and config from release ea9690f1.
func useReleasedSidecar(t *testing.T, m *machine) {
	t.Helper()
	if settings := m.run(t, "cat /etc/consentd/sidecar.yaml"); strings.Contains(settings, "http_listen") {
		t.Errorf("sidecar.yaml contains http_listen, want no HTTP port opened by an upgrade:\n%s",
			settings)
	}
	const folder, unit = "deploy/systemd/", "consentd-sidecar.service"
	m.run(t, "cat >/usr/lib/systemd/system/"+unit+" <<'EOF'\n"+releasedFile(t, folder+unit)+"EOF\n"+
		"cat >/etc/consentd/sidecar.yaml <<'EOF'\n"+releasedFile(t, folder+"sidecar.yaml")+"EOF\n"+
		"cp /mnt/$(hostname)/* /etc/consentd/\n"+standIns+
		`chgrp consentd /etc/consentd/* && chmod 640 /etc/consentd/*
		systemctl enable --now consentd-sidecar`)
	const addr = "--addr unix:///run/consentd-sidecar/consentd.sock "
	const check = "consentd check anna@example.com recommendations/web " + addr
	if got, _ := m.try(t, check); !strings.Contains(got, "NO_CONSENT") {
		t.Errorf("consentd check output = %q, want it to contain NO_CONSENT", got)
	}

	// The sidecar's own token is used only for checks. Recording a withdrawal requires the shop's
	// token.
	const withdraw = "consentd record withdraw anna@example.com recommendations/web " + addr
	if got, err := m.try(t, withdraw); err == nil {
		t.Errorf("consentd record withdraw without a token succeeded, want an error:\n%s", got)
	}
	m.run(t, withdraw+"--token-file /mnt/consentd-1/shop.token")
	if got, _ := m.try(t, check); !strings.Contains(got, "WITHDRAWN") {
		t.Errorf("consentd check after the withdrawal = %q, want it to contain WITHDRAWN", got)
	}
}

// certificateRecipe returns the shell functions from docs/security.md that all guides use to create
// certificates.
func certificateRecipe(t *testing.T) string {
	t.Helper()
	return commands(t, readFile(t, "../../docs/security.md"), "TLS", 0)
}

var codeBlock = regexp.MustCompile(`(?m)(?:^    .*\n|^\n    .*\n)+`)

// commands returns the code block at index in the page's section with the given heading.
func commands(t *testing.T, page, heading string, index int) string {
	t.Helper()
	_, section, found := strings.Cut(page, "\n## "+heading)
	section, _, _ = strings.Cut(section, "\n## ")
	blocks := codeBlock.FindAllString(section, -1)
	if !found || len(blocks) <= index {
		t.Fatalf("section %q has %d code blocks, want at least %d", heading, len(blocks), index+1)
	}
	return blocks[index]
}
