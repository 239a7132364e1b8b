#!/usr/bin/env bash
# record.sh [DIR [SEEDS]] records random logs with released code, by default into this folder:
#
#   hashes-N-empty.txt     seed, phase@index and the start of the StateHash, by the Nth rules
#   hashes-N-upgraded.txt  the same for logs that begin with upgraded.gob.gz
#   hashes-N-stories.txt   the same for stories that random logs rarely have
#   upgraded.gob.gz        a snapshot of data by the first to seventh rules, after the refold
#   rules-N.gob.gz         a log by older rules, with snapshots and answers: see old_logs_test.go
#   refold-rules-N.gob.gz  the end of that log, partly refolded by the next release
#
# Release 216d0fa3 writes the data of the first to fifth rules, 3b83cd23 the data of the sixth, and
# 3ba410aa the data of the seventh. Each release records the hashes of its own rules: 3ba410aa the
# eighth, 28c8488a the ninth, which all releases up to ff4606dd share, and 59487ebc the tenth.
#
# The script builds the package randomlog in each release. The first four have other import paths
# than today's tree, and get the package of ac8d4abd. 0.14.0 lacks later event fields, and gets the
# package of 389142d0. Today's randomlog must generate the same logs.
#
# To compare more seeds:
#
#   dir=$(mktemp -d)
#   internal/store/testdata/released/record.sh "$dir" 1000
#   go test ./internal/store -run TestSameStateAsRelease -released-hashes "$dir"
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
root=$(git -C "$here" rev-parse --show-toplevel)
out=${1:-$here}
sources=$(mktemp -d)
trap 'rm -rf "$sources"' EXIT

# record COMMIT FLAG... builds the recorder in the sources of a release, and runs it.
record() {
	local dir=$sources/$1
	mkdir -p "$dir/internal/test" "$out"
	git -C "$root" archive "$1" | tar -x -C "$dir"
	rm -rf "$dir/internal/test/randomlog"
	local generator=389142d0
	if git -C "$root" merge-base --is-ancestor "$1" ac8d4abd; then
		generator=ac8d4abd
	fi
	git -C "$root" archive "$generator" internal/test/randomlog | tar -x -C "$dir"

	go build -C "$dir" -trimpath -buildvcs=false -o record ./internal/test/randomlog/record
	(cd "$out" && "$dir/record" "${@:2}")
}

record 216d0fa3
record 3b83cd23
record 3ba410aa ${2:+-seeds "$2"}
record 28c8488a ${2:+-seeds "$2"}
record 59487ebc ${2:+-seeds "$2"}
