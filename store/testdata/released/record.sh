#!/usr/bin/env bash
# record.sh [DIR [SEEDS]] records random logs with release 216d0fa3, by default into this folder:
#
#   hashes-empty.txt     seed, phase@index and the start of the StateHash, by the sixth rules
#   hashes-upgraded.txt  the same for logs that begin with upgraded.gob.gz
#   hashes-stories.txt   the same for stories that random logs rarely have
#   upgraded.gob.gz      a snapshot of data by the first to fifth rules, after the refold
#   rules-N.gob.gz       a log by older rules, with snapshots and answers: see old_logs_test.go
#
# To compare more seeds:
#
#   dir=$(mktemp -d)
#   store/testdata/released/record.sh "$dir" 1000
#   go test ./store -run TestSameStateAsRelease -released-hashes "$dir"
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
root=$(git -C "$here" rev-parse --show-toplevel)
out=${1:-$here}
sources=$(mktemp -d)
trap 'rm -rf "$sources"' EXIT

git -C "$root" archive 216d0fa3 | tar -x -C "$sources"
mkdir -p "$sources/internal/test" "$out"
cp -R "$root/internal/test/randomlog" "$sources/internal/test/"
go build -C "$sources" -trimpath -buildvcs=false -o record ./internal/test/randomlog/record

cd "$out"
"$sources/record" ${2:+-seeds "$2"}
