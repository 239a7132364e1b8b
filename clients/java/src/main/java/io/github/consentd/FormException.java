package io.github.consentd;

import java.util.Set;

/** Any failure of {@link Consentd#recordForm}. It tells an outbox what to do with the form. */
public final class FormException extends ConsentdException {
  private static final long serialVersionUID = 1;

  private static final Set<String> PERMANENT_REASONS = Set.of("NO_EFFECT", "INVALID_ARGUMENT",
      "UNKNOWN_PERMISSION", "HISTORY_TOO_LONG", "TOO_MANY_NAMES", "MESSAGE_TOO_LARGE",
      "FUTURE_TIME"); // a later retry could undo a later opt-out

  /** Whether the form's opt-outs are known to be recorded. */
  private final boolean optOutsRecorded;

  FormException(ConsentdException cause, String suffix, boolean optOutsRecorded) {
    super(cause, suffix);
    this.optOutsRecorded = optOutsRecorded;
  }

  /**
   * Returns whether every no of the form is known to be recorded under a name in the policy.
   *
   * @return true if so, or if a well-formed form has no opt-out
   */
  public boolean optOutsRecorded() {
    return optOutsRecorded;
  }

  /**
   * Returns whether you must keep the form and send it again.
   *
   * @return false only if the opt-outs are recorded, and a retry would fail in the same way
   */
  public boolean mustRetry() {
    return !optOutsRecorded || !PERMANENT_REASONS.contains(reason());
  }
}
