package io.github.consentd;

import io.github.consentd.ResponseParser.Response;
import java.io.IOException;
import java.net.SocketTimeoutException;
import java.util.Deque;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.concurrent.TimeUnit;

/** The connections to one server. Each concurrent request has its own, so none waits for one. */
final class Pool {
  private static final long MAX_IDLE_NANOS = TimeUnit.MINUTES.toNanos(1);

  private final Endpoint endpoint;
  private final Deque<Connection> idle = new ConcurrentLinkedDeque<>(); // most recently used first

  Pool(Endpoint endpoint) {
    this.endpoint = endpoint;
  }

  String url() {
    return endpoint.url();
  }

  /**
   * Sends an idempotent request. A firewall may have dropped an idle connection silently. So if a
   * reused connection fails, or uses half of the time, a new connection gets the request too.
   */
  Response send(String path, byte[] body, Waiter waiter, long deadline) throws IOException {
    byte[] request = endpoint.request(path, body, deadline);
    long began = System.nanoTime();
    Connection reused = takeIdle();
    Connection fresh = null;
    Connection winner = null;
    try {
      boolean isInFlight = false;
      if (reused != null) {
        try {
          reused.start(request);
          reused.await(waiter, Waiter.share(deadline, 2));
          winner = reused;
        } catch (IOException e) {
          if (waiter.isCancelled()) {
            throw e;
          }
          isInFlight = e instanceof SocketTimeoutException;
        }
      }

      if (winner == null) {
        fresh = isInFlight ? tryToConnect(waiter, deadline) : endpoint.connect(waiter, deadline);
        winner = await(isInFlight ? reused : null, fresh, request, waiter, deadline);
      }
      if (reused != null && winner == fresh) { // older connections are probably dead too
        closeIdleSince(began);
      }
      return release(winner);
    } finally {
      closeUnless(reused, winner);
      closeUnless(fresh, winner);
    }
  }

  /** Closes the idle connections. Later requests open new ones. */
  void close() {
    for (Connection connection = idle.poll(); connection != null; connection = idle.poll()) {
      connection.close();
    }
  }

  /** Returns a second connection or null, and leaves time to read the first one's response. */
  private Connection tryToConnect(Waiter waiter, long deadline) {
    try {
      return endpoint.connect(waiter, Waiter.share(deadline, 2));
    } catch (IOException e) {
      return null;
    }
  }

  /** Returns the connection that has a response. One of the two can be null. */
  private static Connection await(
      Connection inFlight, Connection fresh, byte[] request, Waiter waiter, long deadline)
      throws IOException {
    if (fresh != null) {
      fresh.start(request);
    }
    if (inFlight != null && fresh != null) {
      return Connection.race(inFlight, fresh, waiter, deadline);
    }

    Connection only = fresh == null ? inFlight : fresh;
    only.await(waiter, deadline);
    return only;
  }

  private Connection takeIdle() {
    closeIdleSince(System.nanoTime() - MAX_IDLE_NANOS);
    Connection connection = idle.pollFirst();
    while (connection != null && connection.isStale()) {
      connection.close();
      connection = idle.pollFirst();
    }
    return connection;
  }

  private Response release(Connection connection) {
    boolean isReusable = connection.isReusable();
    Response response = connection.finish();
    if (isReusable) {
      idle.addFirst(connection);
    } else {
      connection.close();
    }
    return response;
  }

  private void closeIdleSince(long time) {
    Connection oldest = idle.peekLast();
    while (oldest != null && oldest.isIdleSince(time)) {
      if (idle.removeLastOccurrence(oldest)) { // unless another thread has taken it
        oldest.close();
      }
      oldest = idle.peekLast();
    }
  }

  private static void closeUnless(Connection connection, Connection winner) {
    if (connection != null && connection != winner) {
      connection.close();
    }
  }
}
