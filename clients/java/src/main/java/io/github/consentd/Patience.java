package io.github.consentd;

import java.util.concurrent.TimeUnit;

/**
 * The memory of slow answers, during which a client with fallbacks doesn't cut attempts short.
 * Patience begins with a slow check, and ends after some time or a run of fast answers. It takes no
 * lock, because a lost count is harmless.
 */
final class Patience {
  private static final long DURATION_NANOS = TimeUnit.SECONDS.toNanos(5);

  // A pool with both fast and slow answers must not lose its slow ones. After this many fast
  // answers in a row, a caller loses at most about 4 % of any random mix.
  private static final int FAST_ANSWERS = 8;

  private volatile long until;
  private volatile int fastAnswersLeft;

  boolean isActive() {
    return fastAnswersLeft > 0 && System.nanoTime() - until < 0;
  }

  void note(boolean isSlow) {
    if (isSlow) {
      until = System.nanoTime() + DURATION_NANOS;
      fastAnswersLeft = FAST_ANSWERS;
    } else if (fastAnswersLeft > 0) {
      fastAnswersLeft--;
    }
  }

  void end() {
    fastAnswersLeft = 0;
  }
}
