package io.github.consentd;

import java.util.concurrent.TimeUnit;

/**
 * The memory of slow answers, during which a client with fallbacks doesn't cut attempts short.
 * Patience begins with a slow check, and ends after some time or a run of fast answers. If a slow
 * check follows such a run within that time, the answers are mixed, like a sidecar's cache hits and
 * misses. Then only time ends the patience. It takes no lock, because a lost count is harmless.
 */
final class Patience {
  private static final long DURATION_NANOS = TimeUnit.SECONDS.toNanos(5);

  // This many fast answers in a row suggest that the servers have recovered.
  private static final int FAST_ANSWERS = 8;

  private volatile long until = System.nanoTime();
  private volatile int fastAnswersLeft;
  private volatile boolean isMixed;

  boolean isActive() {
    return (isMixed || fastAnswersLeft > 0) && System.nanoTime() - until < 0;
  }

  void note(boolean isSlow) {
    if (isSlow) {
      long now = System.nanoTime();
      isMixed = now - until < 0 && (isMixed || fastAnswersLeft <= 0);
      until = now + DURATION_NANOS;
      fastAnswersLeft = FAST_ANSWERS;
    } else if (fastAnswersLeft > 0) {
      fastAnswersLeft--;
    }
  }

  void end() {
    until = System.nanoTime();
  }
}
