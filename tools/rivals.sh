#!/bin/sh
# Compares consentd with other software, without the rest of figures.sh: rivals.sh COMMIT. bench.sh writes one result file
# per module.
#
# It takes about nine minutes, and ten more to build OpenFGA, SpiceDB and Cerbos the first time. PEOPLE is the size of their
# data set, from 10000 to 1000000. It skips Redis and etcd if they aren't on the PATH (Debian: apt-get install redis-server
# python3-redis etcd-server). It needs npm.
set -eu
commit=$1
go=${GO:-go}
for server in redis-server etcd; do
	command -v "$server" >/dev/null || echo "rivals: skipping $server, which isn't on the PATH" >&2
done
npm --prefix bench/testdata/languages install --no-audit --no-fund --no-package-lock
GO="$go" tools/bench.sh "$commit" -benchtime=9x -bench='Redis|BidRequest|Candidates|Etcd' ./bench
GO="$go" tools/bench.sh "$commit" -benchtime=100000x -count=5 -bench=NearHit ./bench
GO="$go -C bench/rivals" tools/bench.sh "$commit" -timeout=20m -benchtime=10x -bench='CacheHit|HitRatio' .
GO="$go -C bench/peers" tools/bench.sh "$commit" -timeout=90m -benchtime=20x -bench=Peers .
