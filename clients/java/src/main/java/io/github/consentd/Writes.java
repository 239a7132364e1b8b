package io.github.consentd;

import io.github.consentd.Event.Kind;
import io.github.consentd.Servers.Retry;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;

/** Writes: POST /v1/events. */
final class Writes {
  static final String PATH = "/v1/events";

  private Writes() {}

  /** Records events in one write, and warns if they may not have the intended effect. */
  static void record(Client client, List<Event> events) {
    var messages = new ArrayList<Map<String, Object>>();
    for (Event event : events) {
      messages.addAll(event.messages(client.session.now()));
    }

    Json response = send(client, messages, Map.of(), Retry.WRITE);
    requireCovered(response);
    warnOfLaterConsents(client, response);

    boolean isSuperseded =
        response.get("effects").list().stream().anyMatch(effect -> effect.is("EFFECT_SUPERSEDED"));
    for (Event event : events) {
      Kind kind = event.kind();
      if (isSuperseded && (kind == Kind.GRANTED || kind == Kind.CONFIRMED)) {
        client.reporter.warn("the consent has no effect: an opt-out overrides it, or its reference "
            + "was used before. A new consent needs a new reference");
      }
      if (kind == Kind.GRANTED && !event.hasProof()) {
        client.reporter.warn("the consent allows nothing without proof: its evidence needs a "
            + "method, a source and a reference");
      }
      if (kind == Kind.WITHDRAWN && !response.get("unknown_subjects").list().isEmpty()) {
        client.reporter.warn("withdrawal recorded for an id without a record: check the id");
      }
    }
  }

  /** Sends a write. Retries have the same request id, so it is recorded at most once. */
  static Json send(
      Client client, List<Map<String, Object>> events, Map<String, Boolean> flags, Retry retry) {
    Map<String, Object> request = Json.object(
        "tenant", client.options.tenant(), "request_id", newRequestId(), "events", events);
    request.putAll(flags);

    long deadline = Client.deadlineAfter(client.options.writeTimeout());
    Json written;
    try {
      written = client.servers.call(PATH, Json.write(request), retry, deadline,
          exchange -> {
            Json response = exchange.json();
            String revision = response.get("revision").string();
            if (revision.isEmpty() || response.get("effects").list().size() != events.size()) {
              throw new IllegalArgumentException("it doesn't acknowledge the events");
            }
            client.session.sawWrite(revision, response.get("stamp").string());
            validate(response);
            return response;
          });
    } finally {
      client.session.countWrite();
    }

    if (!written.get("still_retracted").list().isEmpty()) {
      client.reporter.warn(retractionWarning(events.get(0)));
    }
    return written;
  }

  private static String retractionWarning(Map<String, Object> event) {
    if ("EVENT_KIND_ERASED".equals(event.get("kind"))) { // eraseAt takes no source
      return "the erasure has no effect, because it equals a retracted event: if it is real, "
          + "erase the id again with the current time";
    }
    return "the opt-out has no effect, because it equals a retracted event: if it is real, "
        + "record it again with the same time and a new source";
  }

  /** Fails if the policy lacks a name: the permission that the caller meant is still allowed. */
  static void requireCovered(Json response) {
    List<String> names = uncovered(response);
    if (names.isEmpty()) {
      return;
    }

    String cause = "the policy doesn't cover " + String.join(", ", names) + ": check the spelling";
    Object message = response.get("uncovered").list().get(0).get("message").value();
    if (message instanceof String text && !text.isEmpty()) {
      cause = text;
    }
    throw new ConsentdException("UNCOVERED", "recorded, but " + cause);
  }

  static void warnOfLaterConsents(Client client, Json response) {
    if (!response.get("later_consents").list().isEmpty()) {
      client.reporter.warn("a later consent overrides this opt-out: if the person opted out after "
          + "that consent, record the opt-out again without a time");
    }
  }

  /** Validates the lists inside the decoder, where a malformed one becomes a ConsentdException. */
  private static void validate(Json response) {
    uncovered(response);
    response.get("later_consents").list();
    response.get("still_retracted").list();
    response.get("unknown_subjects").list();
  }

  private static List<String> uncovered(Json response) {
    return response.get("uncovered").list().stream().map(one -> one.get("name").string()).toList();
  }

  /** Returns a version 7 UUID: 48 bits of milliseconds, the version, and random bits. */
  private static String newRequestId() {
    UUID random = UUID.randomUUID();
    long high = System.currentTimeMillis() << 16 | 0x7000 | random.getMostSignificantBits() & 0xfff;
    return new UUID(high, random.getLeastSignificantBits()).toString();
  }
}
