package io.github.consentd;

import io.github.consentd.Answer.Obligation;
import io.github.consentd.Servers.Retry;
import java.util.ArrayList;
import java.util.Collections;
import java.util.EnumSet;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;

/** Checks of one person: POST /v1/check. */
final class Checks {
  static final String PATH = "/v1/check";

  private Checks() {}

  /** Returns an answer for each permission, in order. */
  static List<Answer> check(
      Client client, Client.Mode mode, Subject subject, List<String> permissions) {
    if (subject == null || !subject.hasId()) {
      return Collections.nCopies(permissions.size(), Answer.NO_ID);
    }

    long deadline = Client.deadlineAfter(client.options.timeout());
    try {
      return client.session.read(mode.fullyConsistent(), consistency -> {
        String request = request(client, mode, subject, permissions, consistency);
        return client.servers.call(PATH, request, Retry.CHECK, deadline, !mode.fullyConsistent(),
            exchange -> {
              Json response = exchange.json();
              List<Answer> answers = answers(response, subject, permissions);
              requireFresh(response, exchange.sentAt());
              client.session.sawRead(response.get("revision").string());
              client.reporter.noteAnswered(exchange.sentAt());
              return answers;
            });
      });
    } catch (ConsentdException e) {
      client.reporter.countUnanswered(e);
      throw e;
    }
  }

  private static String request(Client client, Client.Mode mode, Subject subject,
      List<String> permissions, Map<String, Object> consistency) {
    var out = new StringBuilder(256).append('{');
    subject.writeFields(out);
    Json.write(permissions, out.append(",\"permissions\":"));
    out.append(",\"similar_goods\":").append(mode.similarGoods());
    Json.write(client.options.tenant(), out.append(",\"tenant\":"));
    Json.write(consistency, out.append(",\"consistency\":"));
    return out.append('}').toString();
  }

  /** Rejects a response that outlived the staleness bound, for example during a GC pause. */
  static void requireFresh(Json response, long sentAt) {
    long boundMillis = response.get("staleness_bound_ms").integer(); // 0 if it is missing
    long age = response.get("age").nanos() + System.nanoTime() - sentAt;
    if (boundMillis > 0 && age > TimeUnit.MILLISECONDS.toNanos(boundMillis)) {
      throw new ConsentdException("STALE",
          "the answer arrived after the staleness bound of " + boundMillis + " ms").retryable(true);
    }
  }

  /** Fails for an obligation of a later version, which the caller couldn't meet. */
  static Set<Obligation> obligations(Json answer) {
    Set<Obligation> obligations = EnumSet.noneOf(Obligation.class);
    for (Json obligation : answer.get("obligations").list()) {
      String name = obligation.name("OBLIGATION_");
      try {
        obligations.add(Obligation.valueOf(name));
      } catch (IllegalArgumentException e) {
        throw new ConsentdException("", "unknown obligation " + name + ": upgrade this client");
      }
    }
    return obligations;
  }

  private static List<Answer> answers(Json response, Subject subject, List<String> permissions) {
    if (!subject.matches(response.get("considered"))) {
      throw new ConsentdException("", "the server ignored aliases or signals: upgrade it");
    }

    List<Json> results = response.get("results").list();
    if (results.size() != permissions.size()) {
      throw new IllegalArgumentException(
          results.size() + " results for " + permissions.size() + " permissions");
    }

    var answers = new ArrayList<Answer>();
    for (Json result : results) {
      if (!result.get("permission").string().equals(permissions.get(answers.size()))) {
        throw new IllegalArgumentException("a result is for another permission");
      }
      if (!result.get("answer").isPresent()) {
        throw ConsentdException.of(result.get("status"));
      }
      answers.add(answer(result.get("answer")));
    }
    return answers;
  }

  private static Answer answer(Json answer) {
    if (!answer.get("allowed").isPresent()) {
      throw new ConsentdException("", "the server is too old for this client: upgrade it");
    }
    boolean allowed = answer.get("allowed").is(true) && answer.get("decision").is("DECISION_ALLOW");

    var ignoredSignals = new HashSet<String>();
    for (Json signal : answer.get("ignored_signals").list()) {
      ignoredSignals.add(signal.required().string());
    }
    List<Json> listed = answer.get("allowed_vendors").list();
    var vendors = new HashSet<Integer>(2 * listed.size()); // large enough not to rehash
    for (Json vendor : listed) {
      vendors.add((int) vendor.required().integer());
    }

    String reason = answer.get("reason").name("REASON_");
    return new Answer(allowed, reason, obligations(answer), ignoredSignals, vendors);
  }
}
