package io.github.consentd;

import static java.util.Collections.unmodifiableSet;

import java.io.Serializable;
import java.util.Objects;
import java.util.Set;

/** The result of a check. Use the person's data only if {@link #allowed} is true. */
public final class Answer implements Serializable {
  private static final long serialVersionUID = 1;

  static final Answer NO_ID = denial("NO_ID");

  /** What you must do when you act on an allowed answer. */
  public enum Obligation {
    /** Record the use with an event of the kind {@link Event.Kind#USED}. */
    LOG_USE,
    /** Tell the person how to opt out. */
    SHOW_OPT_OUT
  }

  /** The decision. */
  private final boolean allowed;
  /** The reason for the decision. */
  private final String reason;
  /** The obligations. */
  @SuppressWarnings("serial") // the sets are serializable
  private final Set<Obligation> obligations;
  /** The ignored signals. */
  @SuppressWarnings("serial")
  private final Set<String> ignoredSignals;
  /** The allowed vendors. */
  @SuppressWarnings("serial")
  private final Set<Integer> allowedVendors;

  /** The answer keeps the sets, so the caller must not change them. */
  Answer(boolean allowed, String reason, Set<Obligation> obligations, Set<String> ignoredSignals,
      Set<Integer> allowedVendors) {
    this.allowed = allowed;
    this.reason = reason;
    this.obligations = unmodifiableSet(obligations);
    this.ignoredSignals = unmodifiableSet(ignoredSignals);
    this.allowedVendors = unmodifiableSet(allowedVendors);
  }

  static Answer denial(String reason) {
    return new Answer(false, reason, Set.of(), Set.of(), Set.of());
  }

  /**
   * Returns the decision. If the check lists vendors, all of them must be allowed.
   *
   * @return true if the permission is allowed, and false for a denial
   */
  public boolean allowed() {
    return allowed;
  }

  /**
   * Returns the reason for the decision. Later servers may add reasons, so don't decide by it.
   *
   * @return a reason such as {@code CONSENT} or {@code WITHDRAWN}, or {@code NO_ID} without an id
   */
  public String reason() {
    return reason;
  }

  /**
   * Returns what you must do when you use the data.
   *
   * @return an unmodifiable set
   */
  public Set<Obligation> obligations() {
    return obligations;
  }

  /**
   * Returns the signals of the check that the policy can't use for this permission.
   *
   * @return an unmodifiable set of names such as {@code tc_string}, {@code gpp} and {@code gpc}
   */
  public Set<String> ignoredSignals() {
    return ignoredSignals;
  }

  /**
   * Returns which of the {@linkplain Subject#withVendors requested vendors} are allowed. They are
   * allowed even if the answer is a denial because of another vendor.
   *
   * @return an unmodifiable set of ids from the Global Vendor List
   */
  public Set<Integer> allowedVendors() {
    return allowedVendors;
  }

  /** Returns whether another answer has the same content. */
  @Override
  public boolean equals(Object other) {
    return other instanceof Answer that && allowed == that.allowed && reason.equals(that.reason)
        && obligations.equals(that.obligations) && ignoredSignals.equals(that.ignoredSignals)
        && allowedVendors.equals(that.allowedVendors);
  }

  /** Returns a hash of the content. */
  @Override
  public int hashCode() {
    return Objects.hash(allowed, reason, obligations, ignoredSignals, allowedVendors);
  }

  /** Returns the decision and its reason, such as {@code DENY WITHDRAWN}. */
  @Override
  public String toString() {
    return (allowed ? "ALLOW " : "DENY ") + reason;
  }
}
