#!/bin/sh
# Prints the commit of the last release, which is the constant Last of package released.
set -eu
file=internal/test/released/released.go

commit=$(sed -n 's/^const Last = "\([0-9a-f]\{7,40\}\)".*/\1/p' "$file")
if [ -z "$commit" ]; then
	echo "last-release: $file names no release: declare it as const Last = \"COMMIT\"" >&2
	exit 1
fi
echo "$commit"
