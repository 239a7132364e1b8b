package io.github.consentd;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.channels.CancelledKeyException;
import java.nio.channels.SelectionKey;
import java.nio.channels.Selector;
import java.nio.channels.SocketChannel;
import java.util.concurrent.locks.LockSupport;

/**
 * Unparks threads when their channels are ready. All clients share its selector and its thread,
 * which exist only while a channel is registered.
 */
final class Poller {
  private static Selector selector; // guarded by the class

  private Poller() {}

  /** Unparks the calling thread once, when the channel is ready for one of the operations. */
  static synchronized void watch(SocketChannel channel, int operations) throws IOException {
    if (selector == null || !selector.isOpen()) {
      Selector opened = Selector.open();
      Waiter.startDaemon("consentd-poller", () -> run(opened));
      selector = opened;
    }
    channel.register(selector, operations, Thread.currentThread());
    selector.wakeup();
  }

  /** Releases the descriptors of closed channels, which a selector holds until it wakes up. */
  static synchronized void releaseClosed() {
    if (selector != null) {
      selector.wakeup();
    }
  }

  private static void run(Selector own) {
    try (own) {
      while (!stopIfUnused()) {
        own.select(Poller::unpark);
      }
    } catch (IOException e) { // the next watch starts another poller
      throw new UncheckedIOException(e);
    }
  }

  private static synchronized boolean stopIfUnused() {
    if (selector.keys().stream().noneMatch(SelectionKey::isValid)) {
      selector = null;
    }
    return selector == null;
  }

  private static void unpark(SelectionKey key) {
    try {
      key.interestOps(0);
      LockSupport.unpark((Thread) key.attachment());
    } catch (CancelledKeyException e) {
      // The thread has stopped waiting, and closed the channel.
    }
  }
}
