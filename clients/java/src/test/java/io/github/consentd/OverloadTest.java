package io.github.consentd;

import static io.github.consentd.FakeServer.async;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.consentd.FakeServer.Peer;
import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests the limits that keep a client from adding to the load of a slow server. */
@Timeout(120)
class OverloadTest {
  private static final Duration SHORT = Duration.ofMillis(100);
  private static final Duration LONG = Duration.ofMinutes(10);

  private final FakeServer server = new FakeServer();
  private Pool pool = poolWithoutHedges(server.url());

  OverloadTest() throws IOException {}

  @AfterEach
  void stop() throws IOException {
    server.close();
  }

  @Test
  void budgetRefillsUpToItsCapacity() {
    var budget = new Budget(3, Duration.ofNanos(10));
    long start = System.nanoTime();
    for (int[] timeAndTokens : new int[][] {{0, 3}, {9, 0}, {10, 1}, {35, 2}, {1000, 3}}) {
      int tokens = 0;
      while (budget.tryTake(start + timeAndTokens[0])) {
        tokens++;
      }
      assertEquals(timeAndTokens[1], tokens, "tokens at " + timeAndTokens[0]);
    }
  }

  @Test
  void hedgeNeedsAToken() throws Exception {
    var first = send(Checks.PATH, LONG);
    server.accept().serve(200, "");
    first.get();

    assertThrows(ExecutionException.class, send(Checks.PATH, SHORT)::get);
    assertEquals(0, server.acceptWaiting());
  }

  @Test
  void retriesAfterTimeoutsNeedTokens() throws Exception {
    Consentd consentd = server.builder().fallback(server.url(), null, null)
        .timeout(Duration.ofSeconds(1)).build();
    long began = System.nanoTime();
    var checks = Stream.generate(() -> async(() -> consentd.allowed("anna", "ads")));
    for (Future<Boolean> check : checks.limit(100).toList()) {
      assertFalse(check.get());
    }

    long tokens = 16 + (System.nanoTime() - began) / Duration.ofMillis(100).toNanos();
    int connections = server.acceptWaiting();
    assertTrue(connections <= 2 * (100 + tokens), connections + " connections");
  }

  @Test
  void handshakesOfChecksAreLimitedAndDoNotDelayWrites() throws Exception {
    pool = poolWithoutHedges(server.url().replace("http", "https"));
    occupy(2);
    send(Writes.PATH, LONG);
    server.accept();
  }

  @Test
  void waitForAConnectionDoesNotAgeTheAnswer() throws Exception {
    Peer busy = occupy(160);
    var queued = send(Checks.PATH, LONG);
    assertThrows(ExecutionException.class, send(Checks.PATH, SHORT)::get);

    long releasedAt = System.nanoTime();
    busy.serve(200, "").serve(200, "");
    assertTrue(queued.get().sentAt() - releasedAt > 0);
  }

  /** Fills the pool with hung checks, asserts that it can't grow, and returns the last peer. */
  private Peer occupy(int limit) throws IOException {
    Peer last = null;
    for (int i = 0; i < limit; i++) {
      send(Checks.PATH, LONG);
      last = server.accept();
    }
    assertThrows(ExecutionException.class, send(Checks.PATH, SHORT)::get);
    assertEquals(0, server.acceptWaiting());
    return last;
  }

  private Future<Exchange> send(String path, Duration timeout) {
    return async(() -> pool.send(path, "", new Waiter(true), Client.deadlineAfter(timeout)));
  }

  private static Pool poolWithoutHedges(String url) {
    return new Pool(new Endpoint(new Endpoint.Config(url, null, null)), new Budget(0, LONG));
  }
}
