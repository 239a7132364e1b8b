package io.github.consentd;

import io.github.consentd.Servers.Retry;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.SortedMap;
import java.util.TreeMap;

/** Records a form. If the form is rejected, its opt-outs are still recorded. */
final class FormWriter {
  private static final Duration MAX_CLOCK_SKEW = Duration.ofMinutes(5);

  private final Client client;
  private final Form form;
  private final SortedMap<String, Boolean> choices = new TreeMap<>();

  FormWriter(Client client, Form form) {
    this.client = client;
    this.form = form;
  }

  void write() {
    readChoices();
    if (choices.isEmpty()) {
      return;
    }

    Json response;
    try {
      validateConsents();
      Map<String, Boolean> flags = hasYes() ? Map.of("compare", true) : Map.of();
      response = Writes.send(client, events(true), flags, Retry.FORM);
    } catch (ConsentdException e) {
      boolean isOutage = e.isRetryable();
      if (hasNo() && !isOutage) {
        writeOptOuts();
      }
      throw failure(e, !hasNo() || !isOutage);
    }

    try {
      Writes.requireCovered(response);
    } catch (ConsentdException e) {
      throw failure(e, false);
    }
    Writes.warnOfLaterConsents(client, response);
    requireEffect(response);
  }

  /** Validates a choice against the policy, and records nothing. */
  static void probeChoice(Client client, String permission, boolean isYes) {
    var events = List.of(event("outbox-probe", permission, isYes, Instant.now()));
    Writes.requireCovered(Writes.send(client, events, Map.of("validate_only", true), Retry.FORM));
  }

  /** Fails if not even the form's opt-outs can be sent. */
  private void readChoices() {
    if (form == null || form.choices == null) {
      throw unusable("the form or its choices are null");
    }
    for (Map.Entry<?, ?> choice : form.choices.entrySet()) {
      if (choice.getKey() instanceof String name && choice.getValue() instanceof Boolean isYes) {
        choices.put(name, isYes);
      } else {
        throw unusable("invalid choice " + choice + ": map each permission to true or false");
      }
    }

    if (!Subject.isUsable(form.subject)) {
      throw unusable(Subject.INVALID_ID);
    }
    if (form.submittedAt == null) {
      throw unusable("submittedAt is null: pass the time at which the form was submitted");
    }
  }

  private void validateConsents() {
    requireArgument(form.reference != null && !form.reference.isEmpty(), "reference");
    requireArgument(form.source != null && !form.source.isEmpty(), "source");
    requireArgument(form.method != null, "method");

    // The server would date the consent by its arrival, so a retry could undo a later opt-out.
    if (hasYes() && form.submittedAt.isAfter(Instant.now().plus(MAX_CLOCK_SKEW))) {
      throw new ConsentdException("FUTURE_TIME", "submittedAt " + form.submittedAt
          + " is in the future: check the time zone and the clock");
    }
  }

  private static void requireArgument(boolean isPresent, String name) {
    if (!isPresent) {
      throw new ConsentdException("INVALID_ARGUMENT",
          name + " is missing: the proof needs a reference, a source and a method");
    }
  }

  /** Writes each refusal alone, so that an invalid name doesn't stop the others. */
  private void writeOptOuts() {
    var errors = new ArrayList<ConsentdException>();
    for (Map<String, Object> refusal : events(false)) {
      try {
        Json response = Writes.send(client, List.of(refusal), Map.of(), Retry.FORM);
        Writes.requireCovered(response);
        Writes.warnOfLaterConsents(client, response);
      } catch (ConsentdException e) {
        errors.add(e);
        if (e.isRetryable()) {
          break;
        }
      }
    }

    // UNCOVERED must not hide a failed write, because an outbox takes it as an acknowledgement.
    errors.sort(Comparator.comparing(error -> error.reason().equals("UNCOVERED")));
    if (!errors.isEmpty()) {
      throw failure(errors.get(0), false);
    }
  }

  /** Returns the whole form, or only its opt-outs without the evidence, which may be invalid. */
  private List<Map<String, Object>> events(boolean wholeForm) {
    var events = new ArrayList<Map<String, Object>>();
    choices.forEach((permission, isYes) -> {
      Map<String, Object> event = event(form.subject, permission, isYes, form.submittedAt);
      if (wholeForm) {
        event.put("evidence",
            Event.evidence(form.method, form.source, form.reference, form.noticeVersion));
      }
      if (wholeForm || !isYes) {
        events.add(event);
      }
    });
    return events;
  }

  private static Map<String, Object> event(
      String subject, String permission, boolean isYes, Instant occurredAt) {
    return Json.object(
        "subject", subject,
        "kind", isYes ? "EVENT_KIND_GRANTED" : "EVENT_KIND_REFUSED",
        "scope", Json.object("permissions", List.of(permission)),
        "occurred_at", occurredAt);
  }

  private void requireEffect(Json response) {
    var problems = new ArrayList<String>();
    try {
      var effects = response.get("effects").list().iterator();
      choices.forEach((permission, isYes) -> {
        Json effect = effects.next();
        String problem = isYes ? whyIneffective(effect, comparedAnswer(response, permission)) : "";
        if (!problem.isEmpty()) {
          problems.add(permission + " " + problem);
        }
      });
    } catch (IllegalArgumentException e) {
      throw failure(new ConsentdException("", "unexpected response: " + e.getMessage(), e), true);
    }

    if (!problems.isEmpty()) {
      String message = "the consent has no effect: " + String.join(", ", problems);
      throw failure(new ConsentdException("NO_EFFECT", message), true);
    }
  }

  /** Returns why a yes has no effect, or "" if it has one or awaits a double opt-in. */
  private static String whyIneffective(Json effect, Json compared) {
    Json after = compared.get("after");
    boolean isSuperseded = effect.is("EFFECT_SUPERSEDED");
    if (!after.isPresent()) {
      return isSuperseded ? "is superseded by a later opt-out or erasure" : "";
    }

    boolean awaitsConfirmation = compared.get("needs_confirmation").is(true);
    if (after.get("allowed").is(true) || awaitsConfirmation && !isSuperseded) {
      return "";
    }
    return "is still denied (" + after.get("reason").name("REASON_") + ")";
  }

  /** The comparison is missing if the caller lacks the check role. */
  private static Json comparedAnswer(Json response, String permission) {
    return response.get("comparison").get("subjects").list().stream()
        .limit(1)
        .flatMap(subject -> subject.get("answers").list().stream())
        .filter(answer -> answer.get("permission").is(permission))
        .findFirst()
        .orElse(new Json(null));
  }

  private boolean hasYes() {
    return choices.containsValue(true);
  }

  private boolean hasNo() {
    return choices.containsValue(false);
  }

  private FormException unusable(String message) {
    return failure(new ConsentdException("INVALID_ARGUMENT", message), false);
  }

  private FormException failure(ConsentdException cause, boolean optOutsRecorded) {
    boolean mentionsOptOuts =
        form != null && form.choices != null && form.choices.containsValue(false);
    String outcome = optOutsRecorded ? "are recorded" : "may not be in effect";
    String suffix = mentionsOptOuts ? "; the form's opt-outs " + outcome : "";
    return new FormException(cause, suffix, optOutsRecorded);
  }
}
