package io.github.consentd;

import java.time.Instant;
import java.util.LinkedHashMap;
import java.util.Map;

/**
 * A submitted form, such as a settings page. It is immutable. {@link Consentd#recordForm} validates
 * it, so that a mistake in the proof can't lose an opt-out.
 */
public final class Form {
  final String subject;
  final Map<?, ?> choices;
  final String reference;
  final String source;
  final Method method;
  final Instant submittedAt;
  final int noticeVersion;

  /**
   * Creates a form. Every retry must use the same arguments.
   *
   * @param subject the person's id
   * @param choices true (yes) or false (no) for each permission on the form
   * @param reference the unique id of the stored submission, such as {@code forms/8811}
   * @param source where the form was shown, such as {@code settings}
   * @param method how the person answered
   * @param submittedAt when the person submitted the form, not the time of a retry
   */
  public Form(String subject, Map<String, Boolean> choices, String reference, String source,
      Method method, Instant submittedAt) {
    this(subject, choices == null ? null : new LinkedHashMap<>(choices), reference, source, method,
        submittedAt, 0);
  }

  private Form(String subject, Map<?, ?> choices, String reference, String source, Method method,
      Instant submittedAt, int noticeVersion) {
    this.subject = subject;
    this.choices = choices;
    this.reference = reference;
    this.source = source;
    this.method = method;
    this.submittedAt = submittedAt;
    this.noticeVersion = noticeVersion;
  }

  /**
   * Sets the version of the notice that the form showed.
   *
   * @param version the version, or 0 for none
   * @return a copy with the version
   */
  public Form withNoticeVersion(int version) {
    return new Form(subject, choices, reference, source, method, submittedAt, version);
  }
}
