#!/bin/bash
# ./kafka.sh      records the messages in all partitions of a Kafka topic.
# ./kafka.sh lag  prints the recipe's lag in Prometheus' text format.
#
# A position is PARTITION:OFFSET.

set -o pipefail

brokers=${BROKERS:-127.0.0.1:9092}
topic=${TOPIC:-newsletter}
poll_seconds=${POLL_SECONDS:-10} # between two looks for new partitions

# kcat's configuration file has the settings for SASL and TLS.
config=${KCAT_CONFIG:-~/.config/kcat.conf}
[ "$KCAT_CONFIG" ] || [ -e "$config" ] || config=/dev/null

# The offsets of each partition: of its oldest message, after its newest message, and after the
# stored position.
declare -a first end next

fail() {
	echo "kafka.sh: $*" >&2
	exit 1
}

# kafka runs kcat. By default, kcat would create a misspelled topic, and skip deleted messages,
# which may be opt-outs. -F precedes -X, so that the file can't override these two settings.
kafka() {
	kcat "$@" -J -F "$config" -b "$brokers" \
		-X allow.auto.create.topics=false -X auto.offset.reset=error
}

# list_partitions prints the numbers of the topic's partitions. Its arguments go to kcat.
list_partitions() {
	kafka -L -t "$topic" "$@" |
		jq '.topics[0] |
			if .error then "\(.error)\n" | halt_error else .partitions[].partition end' |
		sort -n
}

# query_offsets prints an offset for each partition, in their order. $1 is -2 for the first offset,
# and -1 for the end.
query_offsets() {
	local partition queries=()
	for partition in $partitions; do
		queries+=(-t "$topic:$partition:$1")
	done

	# The query has to reach every leader within a timeout that can't be set, so it gets a retry.
	{ kafka -q -Q "${queries[@]}" || kafka -q -Q "${queries[@]}"; } |
		jq '[.[][] | objects] | sort_by(.partition)[] |
			if .error then "\(.error)\n" | halt_error else .offset end'
}

# read_topic sets partitions, first and end.
read_topic() {
	# -q hides why a connection fails, so the retry goes without it.
	partitions=$(list_partitions -q 2>/dev/null || list_partitions -m 10) && [ "$partitions" ] ||
		fail "can't read the topic $topic at $brokers: check TOPIC, BROKERS and KCAT_CONFIG"

	first=($(query_offsets -2)) && end=($(query_offsets -1)) ||
		fail "can't read the offsets of the topic $topic: retry when each partition has a leader"
}

# read_positions sets next. It doesn't change the file, to which a running recipe may be appending.
read_positions() {
	local positions position
	positions=$(awk -F: '{ last[$1] = $0 } END { for (p in last) print last[p] }' position) || exit

	for position in $positions; do
		[[ $position =~ ^(0|[1-9][0-9]*):(-1|0|[1-9][0-9]*)$ ]] ||
			fail "the file position has the line $position: write PARTITION:OFFSET, as in 0:4711"
		next[BASH_REMATCH[1]]=$((BASH_REMATCH[2] + 1))
	done
}

# store_first_positions starts each partition at its oldest message. The positions are stored at
# once, so that a later gap is noticed even in a partition that has had no message.
store_first_positions() {
	local partition
	for partition in $partitions; do
		if ((first[partition] > 0)); then
			echo "kafka.sh: partition $partition starts at offset ${first[partition]}." \
				"Kafka has deleted the earlier messages: import an export for their opt-outs" >&2
		fi
		echo "$partition:$((first[partition] - 1))"
	done >position.new && mv position.new position || exit
}

# check_positions fails unless Kafka has every message after the stored positions. A partition
# without a position was added later, so all of its messages are unread.
check_positions() {
	local partition skips=
	for partition in "${!next[@]}"; do
		if [ -z "${end[partition]}" ] || ((next[partition] > end[partition])); then
			fail "the topic $topic ends before the position $partition:$((next[partition] - 1))," \
				"so it was recreated or has lost messages. Import an export, then run: rm position"
		fi
	done

	for partition in $partitions; do
		if ((next[partition] < first[partition])); then
			echo "kafka.sh: Kafka has deleted the unread offsets $((next[partition])) to" \
				"$((first[partition] - 1)) of partition $partition" >&2
			skips+=" $partition:$((first[partition] - 1))"
		fi
	done
	if [ "$skips" ]; then
		fail "opt-outs may be lost. Import an export, then run: printf '%s\n'$skips >> position"
	fi
}

# add_end_offsets passes on kcat's records, and turns its notices about the end of a partition into
# records too. They move the position past a transaction's marker, which has an offset but is no
# message. Other lines are errors.
add_end_offsets() {
	stdbuf -oL sed -E '
		/^\{/b
		s/^% Reached end of topic .* \[([0-9]+)\] at offset ([0-9]+)$/{"partition": \1, "next": \2}/
		t
		/^% Reading configuration/!w /dev/stderr
		d'
}

# follow_partition prints the lines for the import from the partition with the number $1. A line
# with "error" ends the import with exit code 1.
follow_partition() {
	# One pipe keeps records and notices in order. The log of other threads could split a record.
	kafka -X log_level=0 -m 30 -C -u -t "$topic" -p "$1" -o $((next[$1])) 2>&1 |
		add_end_offsets |
		jq --unbuffered -c -f kafka.jq |
		jq --unbuffered -c -f events.jq
	echo "{\"error\": \"kcat or jq ended in partition $1\"}"
}

# follow reads all partitions, and ends the import once the topic has others.
follow() {
	local partition
	for partition in $partitions; do
		follow_partition "$partition" &
	done

	# The empty line can't be written once the import has ended, which ends this loop too.
	while sleep "$poll_seconds" && echo; do
		[ "$(list_partitions -q -m 30)" = "$partitions" ] || break
	done
	echo '{"error": "partitions are missing or new"}'
}

# oldest_unread_age prints the age in seconds of the oldest unread message in the partition $1, or 0
# without one. A transaction's marker has an offset, but is no message.
oldest_unread_age() {
	if ((next[$1] == end[$1])); then
		echo 0
	else
		kafka -q -m 30 -C -e -c 1 -t "$topic" -p "$1" -o $((next[$1])) |
			jq -n '[0, (inputs | now - (.ts // 0) / 1000 | floor)] | max'
	fi
}

# print_lag prints the metrics of all partitions, or nothing after an error.
print_lag() {
	local partition labels age offsets= seconds=
	for partition in $partitions; do
		age=$(oldest_unread_age "$partition") || exit
		labels="{topic=\"$topic\",partition=\"$partition\"}"
		offsets+="kafka_recipe_lag_offsets$labels $((end[partition] - next[partition]))"$'\n'
		seconds+="kafka_recipe_lag_seconds$labels $age"$'\n'
	done
	printf %s "$offsets$seconds"
}

case $* in
'')
	. ./from.sh
	read_topic
	[ "$from" ] || store_first_positions
	read_positions
	check_positions
	exec consentd import - --follow >>position < <(follow)
	;;
lag)
	[ -s position ] || fail "$PWD has no positions: run this in the folder of the recipe"
	read_positions # before the offsets, or a running recipe could pass their end
	read_topic
	check_positions
	print_lag
	;;
*)
	fail "unknown argument $*: run ./kafka.sh, or ./kafka.sh lag"
	;;
esac
