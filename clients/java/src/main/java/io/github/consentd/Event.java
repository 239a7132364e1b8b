package io.github.consentd;

import java.time.Instant;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Set;

/**
 * An event for {@link Consentd#record}, as consentd's event reference describes it. It is
 * immutable, so each {@code with} method returns a copy.
 */
public final class Event {
  /** What happened. */
  public enum Kind {
    /** The person consented. */
    GRANTED,
    /** You asked the person for consent. */
    REQUESTED,
    /** The person confirmed a consent, as in a double opt-in. */
    CONFIRMED,
    /** The person declined to consent. */
    REFUSED,
    /** The person withdrew a consent. */
    WITHDRAWN,
    /** The person objected. The field {@code objection} says to what. */
    OBJECTED,
    /** The person lifted an objection. */
    OBJECTION_LIFTED,
    /** A consent was found to be invalid. */
    INVALIDATED,
    /** You found proof for an earlier consent. */
    EVIDENCE_ADDED,
    /** You used a permission. */
    USED,
    /** The person never wants advertising again. */
    SUPPRESSED,
    /** The person lifted a suppression. */
    UNSUPPRESSED,
    /** The address bounced. */
    UNDELIVERABLE,
    /** The address works again. */
    DELIVERABLE,
    /** Processing is restricted (Art. 18 GDPR). */
    RESTRICTED,
    /** A restriction ended. */
    UNRESTRICTED,
    /** You learned facts about the person, which are in the field {@code attributes}. */
    ATTRIBUTES_SET,
    /** You documented compelling grounds that override an objection. */
    GROUNDS_RECORDED,
    /** The person's record is erased. */
    ERASED,
    /** An earlier event was a mistake. The field {@code retraction} identifies it. */
    RETRACTED,
    /** The ids in the field {@code linked} belong to the same person. */
    LINKED,
    /** A link ended. */
    UNLINKED
  }

  /** The kinds that can allow something. go test ./clients -update writes this list. */
  private static final Set<String> MAY_ALLOW = Set.of(
      "granted", "confirmed", "objection_lifted", "evidence_added", "unsuppressed",
      "deliverable", "unrestricted", "attributes_set", "grounds_recorded", "unlinked");

  // The server accepts enum values with or without their prefix, in either case.
  private static final String VOID_METHODS = "(?i)(METHOD_)?(PRE_TICKED|IMPLIED|BOUGHT_LIST)";
  private static final String NO_CUSTOMER = "(?i)(RELATIONSHIP_)?(NONE|FORMER_CUSTOMER)";

  private final String subject;
  private final Kind kind;
  private final Map<String, Object> fields;

  private Event(String subject, Kind kind, Map<String, Object> fields) {
    this.subject = subject;
    this.kind = kind;
    this.fields = fields;
  }

  /**
   * Creates an event without permissions. Such an opt-out applies to all permissions.
   *
   * @param subject the person's id
   * @param kind what happened
   * @return the event
   */
  public static Event of(String subject, Kind kind) {
    return new Event(subject, Objects.requireNonNull(kind, "kind"), Map.of());
  }

  /**
   * Limits the event to some permissions.
   *
   * @param permissions at least one permission
   * @return a copy with the permissions as its scope
   * @throws IllegalArgumentException without permissions, or if the event already has a scope
   */
  public Event withPermissions(String... permissions) {
    if (permissions.length == 0) {
      throw new IllegalArgumentException("no permissions: the event would apply to all of them");
    }
    return with("scope", Map.of("permissions", List.of(permissions)));
  }

  /**
   * Sets the proof, without which a consent allows nothing.
   *
   * @param method how the person answered
   * @param source where the person answered, such as {@code checkout}
   * @param reference the unique id of the stored proof, such as {@code forms/8811}
   * @param noticeVersion the version of the notice that the person saw, or 0 for none
   * @return a copy with the proof
   */
  public Event withEvidence(Method method, String source, String reference, int noticeVersion) {
    return with("evidence", evidence(method, source, reference, noticeVersion));
  }

  /**
   * Sets when the event happened. By default, an event that can allow something has the time of
   * the call to {@code record}, and any other event has the time of its arrival.
   *
   * @param time the time
   * @return a copy with the time
   */
  public Event withOccurredAt(Instant time) {
    return with("occurred_at", time);
  }

  /**
   * Sets any other field of the HTTP API's event, such as {@code with("objection", "marketing")}.
   *
   * @param field the field's name
   * @param value a String, Number, Boolean or Instant, or a Map or Collection of these
   * @return a copy with the field
   * @throws IllegalArgumentException if the value is null or of another type, or if the field
   *     would replace the event's subject, kind or scope
   */
  public Event with(String field, Object value) {
    if (value == null) { // without its time, an old event would be recorded as a new one
      throw new IllegalArgumentException(field + " is null: pass a value, or omit the field");
    }
    boolean replacesScope = field.equals("scope") && get("scope").isPresent();
    if (field.equals("subject") || field.equals("kind") || replacesScope) {
      throw new IllegalArgumentException("the event already has a " + field + ": set it only once");
    }

    var changed = new LinkedHashMap<>(fields);
    changed.put(field, Json.parse(Json.write(value)).value()); // a deep copy
    return new Event(subject, kind, changed);
  }

  static Map<String, Object> evidence(
      Method method, String source, String reference, int noticeVersion) {
    Map<String, Object> evidence = Json.object(
        "method", "METHOD_" + method.name(), "source", source, "reference", reference);
    if (noticeVersion != 0) {
      evidence.put("notice_version", noticeVersion);
    }
    return evidence;
  }

  Kind kind() {
    return kind;
  }

  boolean hasProof() {
    return hasEvidence("method") && hasEvidence("source")
        && (hasEvidence("reference") || hasEvidence("notice_hash"));
  }

  /**
   * Returns the events to send. An event that can allow something is stamped with the time of the
   * call, so that a delayed request can't override a withdrawal. An opt-out gets the server's time,
   * because this clock may be behind. Attributes of both sorts therefore become two events.
   */
  List<Map<String, Object>> messages(Instant now) {
    if (subject == null || subject.isEmpty()) {
      throw new ConsentdException("INVALID_ARGUMENT", Subject.INVALID_ID);
    }

    // An empty scope, unlike a missing one, makes the server refuse to lift all opt-outs.
    Map<String, Object> plain = Json.object("subject", subject, "kind", "EVENT_KIND_" + kind,
        "scope", Map.of("permissions", List.of()));
    plain.putAll(fields);
    if (!needsStamp()) {
      return List.of(plain);
    }

    var stamped = new LinkedHashMap<>(plain);
    stamped.put("occurred_at", now);
    stamped.put("stamped", true);

    var allowing = new LinkedHashMap<Object, Object>();
    var blocking = new LinkedHashMap<Object, Object>();
    if (fields.get("attributes") instanceof Map<?, ?> attributes) {
      attributes.forEach((name, value) -> {
        if (value != null) {
          boolean blocks = value.equals(false) || value.toString().matches(NO_CUSTOMER);
          (blocks ? blocking : allowing).put(name, value);
        }
      });
    }
    if (blocking.isEmpty()) {
      return List.of(stamped);
    }
    if (allowing.isEmpty()) {
      return List.of(plain);
    }

    stamped.put("attributes", allowing);
    plain.put("attributes", blocking);
    return List.of(stamped, plain);
  }

  private boolean needsStamp() {
    boolean hasTime =
        get("occurred_at").isPresent() || get("occurredAt").isPresent() || get("undated").is(true);
    boolean isVoidGrant = kind == Kind.GRANTED
        && String.valueOf(get("evidence").get("method").value()).matches(VOID_METHODS);
    return MAY_ALLOW.contains(kind.name().toLowerCase(Locale.ROOT)) && !hasTime && !isVoidGrant;
  }

  private boolean hasEvidence(String field) {
    Json value = get("evidence").get(field);
    return value.isPresent() && !value.is("");
  }

  private Json get(String field) {
    return new Json(fields.get(field));
  }
}
