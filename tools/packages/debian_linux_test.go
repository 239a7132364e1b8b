package main

import (
	"strings"
	"testing"
)

// oneReplica is a script that configures a single-node cluster.
const oneReplica = `cat >/etc/consentd/consentd.yaml <<EOF
data_dir: /var/lib/consentd
listen: unix:///run/consentd/consentd.sock
ops_listen: 127.0.0.1:0
raft_listen: $(hostname):7435
bootstrap_expect: 1
pseudonym_key_file: /etc/consentd/pseudonym.key
allow_plaintext_peers: true
EOF
consentd keys new /etc/consentd/pseudonym.key
chgrp consentd /etc/consentd/pseudonym.key
chmod 640 /etc/consentd/pseudonym.key
`

// TestDebianPackage installs, upgrades, removes and purges the package on a copy of this system.
func TestDebianPackage(t *testing.T) {
	m := newMachine(t, "consentd-1", t.TempDir())
	build(t, "v0.2.0-rc1")
	build(t, "v0.2.0")

	m.run(t, "dpkg --install /opt/v0.2.0-rc1/consentd_*.deb")
	if got := m.run(t, "consentd version"); !strings.Contains(got, "v0.2.0-rc1") {
		t.Errorf("consentd version = %q, want it to contain v0.2.0-rc1", got)
	}
	if got, err := m.try(t, "dpkg --install /opt/v0.2.0/consentd-sidecar_*.deb"); err == nil {
		t.Errorf("installing consentd-sidecar over consentd succeeded, want a package "+
			"conflict:\n%s", got)
	}
	m.run(t, "id consentd; systemd-analyze verify /usr/lib/systemd/system/consentd*.service")
	if log := m.run(t, "cat /var/log/systemctl.log"); log != "daemon-reload\n" {
		t.Errorf("systemctl calls during a fresh install = %q, want only daemon-reload", log)
	}
	m.run(t, `bash -c '. /usr/share/bash-completion/completions/consentd && complete -p consentd'`)

	const addr = "export CONSENTD_ADDR=unix:///run/consentd/consentd.sock CONSENTD_TIMEOUT=50s\n"
	m.run(t, oneReplica+"systemctl enable --now consentd")
	m.run(t, addr+`consentd cluster status --wait-healthy
		echo 'purposes: {newsletter: {direct_marketing: true, bases: [consent], channels: {email: {}}}}' |
			consentd policy apply -
		consentd record withdraw anna@example.com newsletter/email`)
	before := m.run(t, "cat /run/consentd.pid")
	m.run(t, "dpkg --install /opt/v0.2.0/consentd_*.deb")
	if after := m.run(t, "cat /run/consentd.pid"); after == before {
		t.Error("replica PID is unchanged after the upgrade, want a restart")
	}
	if got := m.run(t, "stat -c '%U %a' /etc/consentd/pseudonym.key"); got != "consentd 600\n" {
		t.Errorf("owner and mode of the key after the upgrade = %q, want consentd 600", got)
	}
	if got := m.run(t, addr+`consentd cluster status --wait-healthy
		consentd subject history anna@example.com`); !strings.Contains(got, "newsletter/email") ||
		!strings.Contains(got, "v0.2.0 ") {
		t.Errorf("status and history after the upgrade:\n%s\nwant v0.2.0 and the "+
			"newsletter/email event", got)
	}

	m.run(t, `dpkg --remove consentd
		test -e /var/lib/consentd
		grep -q raft /etc/consentd/consentd.yaml`)
	if _, err := m.try(t, "systemctl is-active consentd"); err == nil {
		t.Error("service is still active after dpkg --remove, want it stopped")
	}
	got := m.run(t, "dpkg --purge consentd && test ! -e /etc/consentd/consentd.yaml")
	for _, folder := range []string{"/var/lib/consentd remains", "/etc/consentd remains"} {
		if !strings.Contains(got, folder) {
			t.Errorf("dpkg --purge output does not contain %q:\n%s", folder, got)
		}
	}
	m.run(t, "test -e /etc/consentd/pseudonym.key")
}

// TestDebianPackageAfterInstallationByHand installs the package over a manual installation, with
// the binary and systemd unit at the paths from an earlier deploy/README.md.
func TestDebianPackageAfterInstallationByHand(t *testing.T) {
	m := newMachine(t, "consentd-1", t.TempDir())
	build(t, "v0.2.0")
	m.run(t, `useradd --system consentd
		install -d -m 750 -g consentd /etc/consentd
		echo 'data_dir: /var/lib/consentd # by hand' >/etc/consentd/consentd.yaml
		printf '#!/bin/sh\necho by hand\n' >/usr/local/bin/consentd
		chmod 755 /usr/local/bin/consentd
		echo 'ExecStart=/usr/local/bin/consentd serve' >/etc/systemd/system/consentd.service`)
	got := m.run(t, "dpkg --install --force-confold /opt/v0.2.0/consentd_*.deb")
	remedy := codeBlock.FindString(got)
	if remedy == "" {
		t.Fatalf("dpkg --install output = %q, want commands to remove the manual installation", got)
	}
	m.run(t, remedy)
	if got := m.run(t, "consentd version; cat /etc/consentd/consentd.yaml"); !strings.Contains(
		got, "consentd v0.2.0",
	) || !strings.Contains(got, "# by hand") {
		t.Errorf("version and config after the cleanup = %q, want v0.2.0 and the original config",
			got)
	}
	m.run(t, "test ! -e /etc/systemd/system/consentd.service")
}
