# Translates a shop's messages into the lines of `consentd import - --follow`. Adapt it to yours.
#
# Input:  {position: string | number, event: Message | string}; a string is the message as JSON
# Message: {email: string, newsletter: boolean, at: string, undated?: boolean}
# Output: {event: Event} for each event, and then {position}
#
# {position, error: string} marks an unreadable message, in the input and in the output.
# A {position} without a message is passed on too.

# event returns the line for one event of a message. kind is a string, such as "GRANTED".
def event(kind): {
  event: {
    subject: .event.email,
    kind: kind,
    occurred_at: .event.at,
    undated: (kind == "GRANTED" and .event.undated == true),
    scope: {permissions: ["newsletter/email"]},
    evidence: {
      notice_version: 1, method: "WEB_FORM", source: "shop",
      # Positions repeat after a rotation, and a new consent needs a new reference.
      reference: "events/\(.position)/\(.event.at)"
    }
  }
};

# lines returns the lines for one message.
def lines:
  # The brackets keep jq 1.6 from applying the ? to later errors too.
  {position, event: (.event | [fromjson?][0] // .)} |

  # An unreadable message may be an opt-out. It is passed on as it is, so that the import stops.
  if (.event | type) != "object" then .
  elif .event.newsletter == true then event("GRANTED"), event("CONFIRMED"), {position}
  else event("WITHDRAWN"), {position}
  end;

# Keep this part. After an uncaught error, jq would continue with the next message, and this one
# would be lost.
.position as $position |
if .error or keys == ["position"] then .
else try lines catch {position: $position, error: "events.jq failed: \(.)"}
end
