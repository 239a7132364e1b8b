package io.github.consentd;

/**
 * Excludes the fallbacks of a sidecar whose replicas have become another cluster. That cluster
 * lacks the opt-outs, so it must get neither checks nor writes. Servers are numbered in list order.
 */
final class Fence {
  private static final int NONE = Integer.MAX_VALUE;

  private volatile int lastUsable = NONE;
  private long raisedAt; // guarded by this

  boolean excludes(int server) {
    return server > lastUsable;
  }

  synchronized void raiseAfter(int server) {
    lastUsable = Math.min(lastUsable, server);
    raisedAt = System.nanoTime();
  }

  /** Lifts the fence, unless the successful request is older than the error that raised it. */
  void noteSuccess(int server, long sentAt) {
    if (lastUsable == NONE) {
      return;
    }
    synchronized (this) {
      if (!excludes(server) && sentAt - raisedAt > 0) {
        lastUsable = NONE;
      }
    }
  }
}
