#!/usr/bin/env bash
# Installs the package of a client in an empty project by the commands in its README, and checks the
# types of a program there: install.sh LANGUAGE DIR
# Packages are installed from Git, except for php-checkout, which uses the local directory.
set -euo pipefail
source=$(cd "$(dirname "$0")" && pwd)/${1%-checkout}
project=$2
temporary=$(mktemp -d)
trap 'rm -rf "$temporary"' EXIT

# Redirect the repository URL in the READMEs to this checkout.
address=https://github.com/consentd/consentd
checkout=$(dirname "$(dirname "$source")")
repository() {
	git --git-dir="$temporary/git" --work-tree="$checkout" -c user.name=test -c user.email=test "$@"
}
repository init --quiet --initial-branch main
repository add "$source"
repository commit --quiet --message test
# Only the tag has the client, so a command that ignores it fails.
tag=v0.0.1
repository tag "$tag"
repository read-tree --empty
repository commit --quiet --message later
export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=url.file://$temporary/git.insteadOf GIT_CONFIG_VALUE_0=$address

# readme prints the commands of the README that match a pattern.
readme() { grep -E "^    $1" "$source/README.md"; }

cp "$source"/cases.* "$project"
cd "$project"
case $1 in
python)
	pip() { /usr/bin/python3 -m pip "$@" --quiet --no-index --no-build-isolation --no-compile --target .; }
	eval "$(readme 'pip install .*git')"
	mypy --strict --python-version 3.10 --cache-dir /dev/null cases.py
	;;
javascript)
	export npm_config_offline=true npm_config_audit=false npm_config_fund=false npm_config_loglevel=silent
	eval "$(readme '(git clone|npm install .*/consentd/clients)')"
	cp "$source/types.ts" .
	cp types.ts types.mts
	check_types() {
		tsc --noEmit --strict --exactOptionalPropertyTypes --target es2022 --lib es2022 "$@"
	}
	check_types --moduleResolution node types.ts
	check_types --module nodenext types.ts types.mts
	;;
php*)
	export COMPOSER_ALLOW_SUPERUSER=1 COMPOSER_HOME=$temporary
	if [ "$1" = php ]; then
		sed -n '/^```json/,/^```/{/^```/!p}' "$source/README.md" | sed "s/TAG/$tag/" >composer.json
		composer install --quiet --no-interaction
	else
		export COMPOSER_DISABLE_NETWORK=1 CONSENTD=$checkout
		eval "$(readme '(composer| *.{"type": "path")')"
	fi
	;;
esac
