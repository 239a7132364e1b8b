#!/bin/sh
# Runs after an installation or an upgrade: "configure [OLD VERSION]" by dpkg, the number of
# installed versions by rpm.
set -e
upgrade=
case "$1" in
configure) [ -z "$2" ] || upgrade=yes ;;
1) ;;
[2-9]) upgrade=yes ;;
*) exit 0 ;;
esac

if ! getent passwd consentd >/dev/null; then
	useradd --system --user-group --home-dir /var/lib/consentd --no-create-home \
		--shell /usr/sbin/nologin consentd
fi

# Applications join the group consentd to reach the sidecar's socket, so the services' secrets move
# from that group to the user. A unit that runs as another user still needs the group's access.
if ! grep -hrs '^User=' /etc/systemd/system/consentd* | grep -qvx User=consentd; then
	for name in pseudonym.key replica.key console.key sidecar.token; do
		find "/etc/consentd/$name" -maxdepth 0 -type f -group consentd -perm -g=r \
			-exec chown consentd {} \; -exec chmod 600 {} \; 2>/dev/null || true
	done
fi

if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
	# A new installation has no settings, so nothing is started. A sidecar has started once replicas
	# answer it, which an upgrade doesn't wait for.
	if [ -n "$upgrade" ]; then
		if [ -e /usr/lib/systemd/system/consentd.service ]; then # not beside the sidecar alone
			systemctl try-restart consentd.service consentd-console.service
		fi
		systemctl --no-block try-restart consentd-sidecar.service
	fi
fi

# Files of an installation by hand come first in PATH and in systemd's order.
old=
for program in consentd consentd-sidecar; do
	if [ -e "/usr/bin/$program" ] && [ -e "/usr/local/bin/$program" ]; then
		old="$old /usr/local/bin/$program"
	fi
done
for unit in consentd.service consentd-sidecar.service consentd-console.service; do
	if [ -e "/usr/lib/systemd/system/$unit" ] && grep -qs /usr/local/bin/consentd "/etc/systemd/system/$unit"; then
		old="$old /etc/systemd/system/$unit"
	fi
done
if [ -n "$old" ]; then
	cat >&2 <<EOF
consentd: files of an installation by hand hide those of this package, so the old version goes on
running. Copy your changes of the units to "systemctl edit", and then run:
    rm$old
    systemctl daemon-reload
    systemctl try-restart consentd consentd-sidecar consentd-console
EOF
fi
