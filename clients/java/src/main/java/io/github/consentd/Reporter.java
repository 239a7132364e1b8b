package io.github.consentd;

import java.lang.System.Logger.Level;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.LongAdder;
import java.util.function.Consumer;

/** Counts failures, and passes them to the application's handler or to a rate-limited log. */
final class Reporter {
  private static final System.Logger LOG = System.getLogger("io.github.consentd");
  private static final long LOG_INTERVAL_NANOS = TimeUnit.MINUTES.toNanos(1);

  /** Permission names may come from requests, so only this many get their own log lines. */
  private static final int MAX_KINDS = 20;

  /** The time without a failure after which a success ends an outage. */
  private static final long RECOVERY_DELAY_NANOS = TimeUnit.SECONDS.toNanos(5);

  final LongAdder unanswered = new LongAdder();
  final LongAdder withoutId = new LongAdder();

  private final Consumer<? super ConsentdException> onError; // can be null
  private final Map<String, Long> loggedAt = new HashMap<>();
  private final AtomicBoolean inOutage = new AtomicBoolean(); // set only for a logged outage
  private volatile long failedAt;

  Reporter(Consumer<? super ConsentdException> onError) {
    this.onError = onError;
  }

  /** Counts a failed check. */
  void countUnanswered(ConsentdException error) {
    unanswered.increment();
    if (error.isRetryable()) {
      failedAt = System.nanoTime();
    }
    if (onError == null && isDue(kindOf(error))) {
      LOG.log(Level.ERROR,
          "check failed (" + unanswered.sum() + " unanswered so far): " + error.getMessage());
      inOutage.compareAndSet(false, error.isRetryable());
    }
  }

  /** Logs the end of an outage, given the time at which a successful check was sent. */
  void noteAnswered(long sentAt) {
    if (inOutage.get() && sentAt - failedAt >= RECOVERY_DELAY_NANOS && inOutage.getAndSet(false)) {
      LOG.log(Level.INFO, "checks are succeeding again");
    }
  }

  void countWithoutId(int rows) {
    if (rows > 0) {
      withoutId.add(rows);
      if (isDue("without id")) {
        LOG.log(Level.WARNING, "denied rows without a usable id: " + withoutId.sum() + " so far");
      }
    }
  }

  /** Reports an error that the caller doesn't get as an exception. */
  void report(ConsentdException error) {
    deliver(onError, error);
  }

  /** Reports a recorded event that may not do what the caller intended. */
  void warn(String message) {
    log(message, message);
    report(new ConsentdException("", message));
  }

  void log(String kind, String message) {
    if (isDue(kind)) {
      LOG.log(Level.WARNING, message);
    }
  }

  /** Calls a handler, if there is one. Its failure must not change the result of a call. */
  <T> void deliver(Consumer<? super T> handler, T value) {
    try {
      if (handler != null) {
        handler.accept(value);
      }
    } catch (RuntimeException e) {
      if (isDue("handler")) {
        LOG.log(Level.ERROR, "onError or onDifference handler failed", e);
      }
    }
  }

  /** Each misspelled permission is logged separately, so that one doesn't hide another. */
  private synchronized String kindOf(ConsentdException error) {
    boolean hasRoom = loggedAt.size() < MAX_KINDS || loggedAt.containsKey(error.getMessage());
    boolean isMisspelled = error.reason().equals("UNKNOWN_PERMISSION");
    return isMisspelled && hasRoom ? error.getMessage() : error.reason();
  }

  private synchronized boolean isDue(String kind) {
    long now = System.nanoTime();
    Long last = loggedAt.get(kind);
    if (last != null && now - last < LOG_INTERVAL_NANOS) {
      return false;
    }
    loggedAt.put(kind, now);
    return true;
  }
}
