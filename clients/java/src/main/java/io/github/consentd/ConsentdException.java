package io.github.consentd;

/** A check got no answer, or a write may not have been recorded. A denial is not an exception. */
public sealed class ConsentdException extends RuntimeException permits FormException {
  private static final long serialVersionUID = 1;

  private static final long RESOURCE_EXHAUSTED = 8;
  private static final long UNAVAILABLE = 14;
  private static final String FORM_RESPONSE = "type.googleapis.com/consent.v1.RecordFormResponse";

  /** The reason, or an empty string. */
  private final String reason;

  /** Whether the client retries this error until its timeout. */
  private boolean retryable;

  /** Whether the server sent UNAVAILABLE without keep_connection. */
  private boolean unavailable;

  /** Whether the server is a sidecar whose replicas lack writes that it has seen. */
  private boolean otherCluster;

  /** What a failed write has recorded, as a form's response. */
  private transient Json outcome = new Json(null);

  ConsentdException(String reason, String message) {
    this(reason, message, null);
  }

  ConsentdException(String reason, String message, Throwable cause) {
    super(reason.isEmpty() ? message : reason + ": " + message, cause);
    this.reason = reason;
  }

  ConsentdException(ConsentdException cause, String suffix) {
    super(cause.getMessage() + suffix, cause.getCause());
    this.reason = cause.reason;
  }

  /** Decodes a google.rpc.Status. */
  static ConsentdException of(Json status) {
    String reason = "";
    boolean otherCluster = false;
    boolean isHealthy = false;
    Json outcome = new Json(null);
    for (Json detail : status.get("details").required().list()) {
      if (reason.isEmpty()) {
        reason = detail.get("reason").string();
      }
      otherCluster |= detail.get("metadata").get("other_cluster").is("true");
      isHealthy |= detail.get("metadata").get("keep_connection").is("true");

      String revision = detail.get("metadata").get("revision").string();
      if (detail.get("@type").is(FORM_RESPONSE)) {
        outcome = detail;
      } else if (!revision.isEmpty() && !outcome.isPresent()) {
        outcome = new Json(Json.object("revision", revision));
      }
    }

    long code = status.get("code").integer();
    boolean isOverloaded = code == RESOURCE_EXHAUSTED && !reason.equals("MESSAGE_TOO_LARGE");
    var error = new ConsentdException(reason, status.get("message").required().string());
    error.unavailable = code == UNAVAILABLE && !isHealthy;
    error.otherCluster = otherCluster;
    error.outcome = outcome;
    return error.retryable(isOverloaded || code == UNAVAILABLE);
  }

  /**
   * Returns the reason from consentd's error reference. Match on it, not on the message.
   *
   * @return a reason such as {@code UNKNOWN_PERMISSION}, or an empty string if there is none, as
   *     after a timeout
   */
  public final String reason() {
    return reason;
  }

  final boolean isUnavailable() {
    return unavailable;
  }

  final boolean isOtherCluster() {
    return otherCluster;
  }

  final Json outcome() {
    return outcome;
  }

  final boolean isRetryable() {
    return retryable;
  }

  final ConsentdException retryable(boolean value) {
    retryable = value;
    return this;
  }
}
