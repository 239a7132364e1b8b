#!/bin/bash
# Records the messages in all partitions of a Kafka topic. A position is PARTITION:OFFSET.

brokers=${BROKERS:-127.0.0.1:9092}
topic=${TOPIC:-newsletter}
poll_seconds=${POLL_SECONDS:-10} # between two looks for new partitions

. ./from.sh

kafka() { kcat -q -J -b "$brokers" -t "$topic" "$@"; }

partitions() { kafka -L | jq '.topics[0].partitions[].partition' | sort; }

# A tombstone has an address as its key, and no payload. It becomes a withdrawal.
with_position='{
  position: "\(.partition):\(.offset)",
  event: (
    if .payload == null and (.key // "" | contains("@"))
    then {email: .key, at: (.ts / 1000 | floor | todate)}
    else .payload
    end)
}'

# follow_partition prints the lines for the import from the partition with the number $1. A line
# with "error" ends the import with exit code 1.
follow_partition() {
	local last
	last=$(sed -n "s/^$1://p" position)

	# By default, Kafka would skip messages that it has deleted, and these may be opt-outs.
	kafka -C -u -p "$1" -o $((${last:--1} + 1)) -X auto.offset.reset=error |
		jq --unbuffered -c "$with_position" |
		jq --unbuffered -c -f events.jq
	echo '{"error": "kcat or jq ended"}'
}

# follow reads all partitions, and ends the import once the topic has others.
follow() {
	local known partition
	known=$(partitions)
	for partition in $known; do
		follow_partition "$partition" &
	done

	# The empty line can't be written once the import has ended, which ends this loop too.
	while [ "$known" ] && [ "$(partitions)" = "$known" ] && echo; do
		sleep "$poll_seconds"
	done
	echo '{"error": "partitions are missing or new"}'
}

exec consentd import - --follow >>position < <(follow)
