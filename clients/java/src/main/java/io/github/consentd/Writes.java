package io.github.consentd;

import io.github.consentd.Event.Kind;
import io.github.consentd.Servers.Retry;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.function.Consumer;

/** Writes: POST /v1/events, and the parts that /v1/forms shares. */
final class Writes {
  static final String PATH = "/v1/events";
  private static final String LATER_CONSENT_WARNING = "a later consent overrides this opt-out: "
      + "if the person opted out after that consent, record the opt-out again without a time";
  static final String RETRACTED_WARNING = "the opt-out has no effect, because it equals a "
      + "retracted event: if it is real, record it again with the same time and a new source";

  private Writes() {}

  static boolean isWrite(String path) {
    return path.equals(PATH) || path.equals(FormWriter.PATH);
  }

  /** Records events in one write, and warns if they may not have the intended effect. */
  static void record(Client client, List<Event> events) {
    var messages = new ArrayList<Map<String, Object>>();
    for (Event event : events) {
      messages.addAll(event.messages(client.session.now()));
    }

    Json response = send(client, messages, Map.of(), Retry.WRITE);
    if (!response.get("later_consents").list().isEmpty()) {
      client.reporter.warn(LATER_CONSENT_WARNING);
    }

    List<String> ignored = ignoredConsents(response);
    ignored.forEach(client.reporter::warn);

    boolean isSuperseded =
        response.get("effects").list().stream().anyMatch(effect -> effect.is("EFFECT_SUPERSEDED"));
    for (Event event : events) {
      Kind kind = event.kind();
      if (isSuperseded && ignored.isEmpty() && (kind == Kind.GRANTED || kind == Kind.CONFIRMED)) {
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

  /** Writes events. Retries have the same request id, so they are recorded at most once. */
  static Json send(
      Client client, List<Map<String, Object>> events, Map<String, Boolean> flags, Retry retry) {
    Map<String, Object> request = Json.object("request_id", newRequestId(), "events", events);
    request.putAll(flags);

    Json written = post(client, PATH, request, retry, response -> validate(response, events));
    if (!written.get("still_retracted").list().isEmpty()) {
      client.reporter.warn(retractionWarning(events.get(0)));
    }
    requireCovered(written);
    return written;
  }

  /**
   * Sends a write for the client's tenant, and makes later checks include it. The validator throws
   * IllegalArgumentException for a malformed response.
   */
  static Json post(Client client, String path, Map<String, Object> request, Retry retry,
      Consumer<Json> validator) {
    var decoder = new Servers.Decoder<Json>() {
      @Override
      public Json decode(Exchange exchange) {
        Json response = exchange.json();
        if (response.get("revision").string().isEmpty()) {
          throw new IllegalArgumentException("it has no revision");
        }
        client.session.sawWrite(response);
        validator.accept(response);
        return response;
      }

      @Override
      public void noteError(ConsentdException error) {
        client.session.sawWrite(error.outcome()); // a rejected write may have recorded opt-outs
      }
    };

    request.put("tenant", client.options.tenant());
    long deadline = Client.deadlineAfter(client.options.writeTimeout());
    try {
      return client.servers.call(path, Json.write(request), retry, deadline, decoder);
    } finally {
      client.session.countWrite();
    }
  }

  private static String retractionWarning(Map<String, Object> event) {
    if ("EVENT_KIND_ERASED".equals(event.get("kind"))) { // eraseAt takes no source
      return "the erasure has no effect, because it equals a retracted event: if it is real, "
          + "erase the id again with the current time";
    }
    return RETRACTED_WARNING;
  }

  /** Fails if the policy lacks a name: the permission that the caller meant is still allowed. */
  private static void requireCovered(Json response) {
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

  /** Validates the lists inside the decoder, where a malformed one becomes a ConsentdException. */
  private static void validate(Json response, List<?> events) {
    if (response.get("effects").list().size() != events.size()) {
      throw new IllegalArgumentException("it doesn't acknowledge the events");
    }
    uncovered(response);
    ignoredConsents(response);
    response.get("later_consents").list();
    response.get("still_retracted").list();
    response.get("unknown_subjects").list();
  }

  private static List<String> uncovered(Json response) {
    return response.get("uncovered").list().stream().map(one -> one.get("name").string()).toList();
  }

  /** Returns the server's explanations of the consents that it has ignored. */
  private static List<String> ignoredConsents(Json response) {
    return response.get("ignored_consents").list().stream()
        .map(consent -> consent.get("message").string()).distinct().toList();
  }

  /** Returns a version 7 UUID: 48 bits of milliseconds, the version, and random bits. */
  private static String newRequestId() {
    UUID random = UUID.randomUUID();
    long high = System.currentTimeMillis() << 16 | 0x7000 | random.getMostSignificantBits() & 0xfff;
    return new UUID(high, random.getLeastSignificantBits()).toString();
  }
}
