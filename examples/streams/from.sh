# The recipes include this file. It sets $from to the positions after which they continue.
#
# The import appends each stored position to the file "position". Only the last position of each
# partition is needed. A crash may have cut the last line off, so a line without an end is dropped.

touch position &&
	complete_lines=$(wc -l <position) &&
	awk -F: -v lines=$((complete_lines)) '
		NR <= lines { last[NF > 1 ? $1 : ""] = $0 }
		END { for (p in last) print last[p] }' position >position.new &&
	mv position.new position || exit

from=$(cat position)
