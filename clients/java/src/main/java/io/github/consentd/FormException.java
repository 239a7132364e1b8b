package io.github.consentd;

/** Any failure of {@link Consentd#recordForm}. It tells an outbox what to do with the form. */
public final class FormException extends ConsentdException {
  private static final long serialVersionUID = 1;

  /** Whether the form's opt-outs are known to be recorded. */
  private final boolean optOutsRecorded;

  /** Whether a retry may change the outcome. */
  private final boolean mustRetry;

  FormException(
      ConsentdException cause, String suffix, boolean optOutsRecorded, boolean mustRetry) {
    super(cause, suffix);
    this.optOutsRecorded = optOutsRecorded;
    this.mustRetry = mustRetry;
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
   * @return false only if a retry would fail in the same way, and would record no further opt-out
   */
  public boolean mustRetry() {
    return mustRetry;
  }
}
