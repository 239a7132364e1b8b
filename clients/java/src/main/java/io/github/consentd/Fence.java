package io.github.consentd;

/**
 * Excludes the fallbacks of a sidecar whose replicas have lost writes or become another cluster.
 * They lack opt-outs, so they must get neither checks nor writes. Servers are numbered in list
 * order.
 */
final class Fence {
  private static final int NONE = Integer.MAX_VALUE;

  private volatile int lastUsable = NONE;
  private long raisedAt; // guarded by this
  private boolean isRaisedByRead; // guarded by this

  boolean excludes(int server) {
    return server > lastUsable;
  }

  synchronized void raiseAfter(int server, boolean isWrite) {
    lastUsable = Math.min(lastUsable, server);
    raisedAt = System.nanoTime();
    isRaisedByRead |= !isWrite;
  }

  /**
   * Lifts the fence, unless the successful request is older than the error that raised it. A
   * sidecar that reports lost writes fails only reads, so a write doesn't show its recovery.
   */
  void noteSuccess(int server, long sentAt, boolean isWrite) {
    if (lastUsable == NONE) {
      return;
    }
    synchronized (this) {
      if (!excludes(server) && sentAt - raisedAt > 0 && !(isWrite && isRaisedByRead)) {
        lastUsable = NONE;
        isRaisedByRead = false;
      }
    }
  }
}
