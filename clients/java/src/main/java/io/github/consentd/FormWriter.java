package io.github.consentd;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.consentd.Servers.Retry;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;

/** Forms: POST /v1/forms, which keeps a form's opt-outs even if it rejects the rest. */
final class FormWriter {
  static final String PATH = "/v1/forms";

  /** The problems that don't fail a form, and their warnings. */
  private static final Map<String, String> TOLERATED_PROBLEMS = Map.of(
      "RETRACTED", Writes.RETRACTED_WARNING,
      "OTHER_BASIS", "");

  /** The server's limit for a reference, which is a form's longest string. */
  private static final int MAX_TEXT_BYTES = 512;

  private final Client client;
  private final Form form;
  private final List<String> granted = new ArrayList<>();
  private final List<String> refused = new ArrayList<>();

  FormWriter(Client client, Form form) {
    this.client = client;
    this.form = form;
  }

  void write() {
    readChoices();
    if (form.choices.isEmpty()) {
      return;
    }

    Map<String, Object> request = Json.object("subject", form.subject, "granted", granted,
        "refused", refused, "submitted_at", form.submittedAt);

    // Evidence that the server can't decode would take the opt-outs with it. Without evidence, the
    // server records them, and rejects the rest.
    String evidenceFault = evidenceFault();
    if (evidenceFault.isEmpty()) {
      request.put("evidence",
          Event.evidence(form.method, form.source, form.reference, form.noticeVersion));
    }

    try {
      Writes.post(client, PATH, request, Retry.FORM, FormWriter::requireFinal);
    } catch (ConsentdException e) {
      handle(e, evidenceFault);
    }
  }

  /** Validates a choice against the policy, and records nothing. */
  static void probeChoice(Client client, String permission, boolean isYes) {
    Map<String, Object> event = Json.object(
        "subject", "outbox-probe",
        "kind", isYes ? "EVENT_KIND_GRANTED" : "EVENT_KIND_REFUSED",
        "scope", Json.object("permissions", List.of(permission)));
    Writes.send(client, List.of(event), Map.of("validate_only", true), Retry.FORM);
  }

  /** Fails if not even the form's opt-outs can be sent. */
  private void readChoices() {
    if (form == null || form.choices == null) {
      throw unusable("the form or its choices are null");
    }
    for (Map.Entry<?, ?> choice : form.choices.entrySet()) {
      if (choice.getKey() instanceof String name && choice.getValue() instanceof Boolean isYes) {
        // The server rejects "?" as a name, and still records the other opt-outs.
        (isYes ? granted : refused).add(isText(name) ? name : "?");
      } else {
        throw unusable("invalid choice " + choice + ": map each permission to true or false");
      }
    }
    Collections.sort(granted);
    Collections.sort(refused);

    if (!Subject.isUsable(form.subject)) {
      throw unusable(Subject.INVALID_ID);
    }
    if (form.submittedAt == null) {
      throw unusable("submittedAt is null: pass the time at which the form was submitted");
    }
  }

  /** Returns why the evidence can't be sent, or "". */
  private String evidenceFault() {
    if (!isText(form.reference) || !isText(form.source)) {
      return "invalid " + (isText(form.source) ? "reference" : "source")
          + ": must be a string of up to " + MAX_TEXT_BYTES + " bytes of UTF-8";
    }
    if (form.method == null) {
      return "method is missing: the proof needs a reference, a source and a method";
    }
    if (form.noticeVersion < 0) {
      return "invalid noticeVersion " + form.noticeVersion + ": must not be negative";
    }
    return "";
  }

  /** Returns whether a string can be sent without making the request undecodable. */
  private static boolean isText(String text) {
    return text != null && Subject.isUnicode(text) && text.getBytes(UTF_8).length <= MAX_TEXT_BYTES;
  }

  private static void requireFinal(Json response) {
    if (!response.get("is_final").is(true)) {
      throw new IllegalArgumentException("it doesn't acknowledge the form");
    }
  }

  /** Throws the FormException for an error, unless all of its problems are tolerated. */
  private void handle(ConsentdException error, String evidenceFault) {
    Json outcome = error.outcome();
    boolean isFinal = outcome.get("is_final").is(true);

    List<String> problems = outcome.get("ineffective").list().stream()
        .map(choice -> choice.get("problem").name("CHOICE_PROBLEM_")).distinct().toList();
    problems.stream().map(problem -> TOLERATED_PROBLEMS.getOrDefault(problem, ""))
        .filter(warning -> !warning.isEmpty()).forEach(client.reporter::warn);
    boolean isTolerated = !problems.isEmpty() && TOLERATED_PROBLEMS.keySet().containsAll(problems);
    if (error.reason().equals("NO_EFFECT") && isFinal && isTolerated) {
      return;
    }

    ConsentdException cause = error;
    if (isFinal && !evidenceFault.isEmpty()) {
      cause = new ConsentdException("INVALID_ARGUMENT", evidenceFault);
    }
    throw failure(cause, outcome.get("opt_outs_recorded").is(true) || refused.isEmpty(), !isFinal);
  }

  private FormException unusable(String message) {
    return failure(new ConsentdException("INVALID_ARGUMENT", message), false, true);
  }

  private FormException failure(
      ConsentdException cause, boolean optOutsRecorded, boolean mustRetry) {
    boolean mentionsOptOuts =
        form != null && form.choices != null && form.choices.containsValue(false);
    String outcome = optOutsRecorded ? "are recorded" : "may not be in effect";
    String suffix = mentionsOptOuts ? "; the form's opt-outs " + outcome : "";
    return new FormException(cause, suffix, optOutsRecorded, mustRetry);
  }
}
