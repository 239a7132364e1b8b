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
  private static volatile Selector selector; // writes are guarded by the class

  private Poller() {}

  /** Unparks the calling thread once, when the channel is ready for one of the operations. */
  static void watch(SocketChannel channel, int operations) throws IOException {
    synchronized (Poller.class) {
      if (selector == null || !selector.isOpen()) {
        Selector opened = Selector.open();
        Waiter.startDaemon("consentd-poller", () -> run(opened));
        selector = opened;
      }
      channel.register(selector, operations, Thread.currentThread());
    }
    wakeUp();
  }

  /** Applies new registrations, and releases the descriptors of closed channels. */
  static void wakeUp() {
    Selector current = selector;
    if (current != null) {
      current.wakeup();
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
