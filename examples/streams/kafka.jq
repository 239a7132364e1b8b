# Translates the records that `kcat -J` prints into the input of events.jq.
#
# Input:  {partition: number, offset: number, ts?: number, key: string | null,
#          payload: string | null}, or {partition: number, next: number} at a partition's end
# Output: {position, event: Message | string}, {position} at a partition's end, or
#         {position, error: string} to stop the import

# is_address tests a string. The characters = / | { } are valid before an @, but in a key they
# separate fields, as in email=anna@example.com. A withdrawal of such an id would reach nobody.
def is_address:
  test("\\A[\\w!#$%&'*+?^`~.-]+@[\\w-]+(\\.[\\w-]+)+\\z");

# key_addresses returns the distinct addresses of a record's key, which is plain text or JSON.
def key_addresses:
  [.key | strings | ., ([fromjson?] | .. | strings) | select(is_address)] | unique;

# tombstone returns a withdrawal. Without a timestamp, it applies from its arrival.
def tombstone:
  key_addresses as $addresses |
  if ($addresses | length) == 1
  then {event: {email: $addresses[0], at: (if .ts then .ts / 1000 | floor | todate else null end)}}
  else {error: "the tombstone's key is neither an address nor JSON with one address (see kafka.jq)"}
  end;

# After an uncaught error, jq would continue with the next record, and this one would be lost.
if has("next") then {position: "\(.partition):\(.next - 1)"}
else
  {position: "\(.partition):\(.offset)"} +
  try (if .payload == null then tombstone else {event: .payload} end)
  catch {error: "kafka.jq failed: \(.)"}
end
