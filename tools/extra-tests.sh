#!/bin/sh
# Runs the tests in files with the build tag "extra", in all modules, and no other tests. They need programs that only
# .ci/run extra installs, or take minutes.
set -eu
go=${GO:-go}

# Helpers that these tests share with others fail instead of skipping only under CI.
export CI=true
export LONG=1

tagged() {
	grep -lE '^//go:build (.* && )?extra( |$)' "$@"
}

# shellcheck disable=SC2046 # the names of Go files have no spaces
folders=$(tagged $(find . -name '*_test.go' -not -path '*/node_modules/*') | sed 's|/[^/]*$||' | sort -u)
if [ -z "$folders" ]; then
	echo 'extra-tests: no test file has the build tag extra: run this in the root of the repository' >&2
	exit 1
fi

status=0
for folder in $folders; do
	tests=$(tagged "$folder"/*_test.go | xargs sed -n 's/^func \(Test[A-Za-z0-9_]*\)(.*/\1/p' | paste -sd '|' -)
	$go -C "$folder" test -tags=extra -count=1 -vet=off -timeout=20m -v -run="^($tests)\$" . || status=1
done
exit $status
