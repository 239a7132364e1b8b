package io.github.consentd;

import java.time.Duration;

/** A token bucket, which starts full and gains one token per interval. */
final class Budget {
  private final int capacity;
  private final long intervalNanos;
  private long fullAt = System.nanoTime();

  Budget(int capacity, Duration interval) {
    this.capacity = capacity;
    intervalNanos = interval.toNanos();
  }

  synchronized boolean tryTake(long now) {
    long refillNanos = Math.max(0, fullAt - now) + intervalNanos;
    if (refillNanos > capacity * intervalNanos) {
      return false;
    }
    fullAt = now + refillNanos;
    return true;
  }

  synchronized void refund() {
    fullAt -= intervalNanos;
  }
}
