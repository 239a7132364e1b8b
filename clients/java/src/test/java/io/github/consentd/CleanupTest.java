package io.github.consentd;

import static io.github.consentd.FakeServer.ALLOW;
import static io.github.consentd.FakeServer.async;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.lang.ref.WeakReference;
import java.net.URL;
import java.net.URLClassLoader;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests what the garbage collector can free once a client is closed or abandoned. */
@Timeout(120)
class CleanupTest {
  /** An application that keeps its client in a static field. */
  public static final class Webapp {
    private static Consentd client;

    private Webapp() {}

    public static void run(String url) {
      client = Consentd.builder(url).onError(error -> { }).build();
      client.allowed("anna", "ads");
      client.close();
    }
  }

  @Test
  void closedClientFreesItsClassLoader() throws Exception {
    try (var server = new FakeServer()) {
      async(() -> server.accept().serve(200, ALLOW));
      assertCollected(List.of(deploy(server.url())));
    }
  }

  @Test
  void handshakeDoesNotRetainTheClassLoader() throws Exception {
    try (var server = new FakeServer()) {
      async(() -> {
        while (true) {
          server.accept().write("HTTP/1.1 400 This is no TLS server\r\n\r\n");
        }
      });
      assertCollected(List.of(deploy(server.url().replace("http:", "https:"))));
    }
  }

  @Test
  void abandonedClientDisconnectsEvenIfItWasClosedBefore() throws Exception {
    try (var server = new FakeServer()) {
      var isClosed = async(() -> server.accept().serve(200, ALLOW).isClosed());
      checkAfterClose(server);
      collectUntil(isClosed::isDone);
      assertTrue(isClosed.get());
    }
  }

  static void assertCollected(List<WeakReference<?>> references) {
    collectUntil(() -> references.stream().allMatch(reference -> reference.refersTo(null)));
  }

  private static void collectUntil(BooleanSupplier isFreed) {
    long deadline = Client.deadlineAfter(Duration.ofSeconds(30));
    while (!isFreed.getAsBoolean()) {
      assertTrue(deadline - System.nanoTime() > 0, "the garbage collector didn't free the object");
      System.gc();
      LockSupport.parkNanos(50_000_000); // back-to-back collections would starve the Cleaner
    }
  }

  private static void checkAfterClose(FakeServer server) {
    Consentd client = server.builder().build();
    client.close();
    assertTrue(client.allowed("anna", "ads"));
  }

  /** Runs Webapp with its own copy of the client's classes, and returns their loader. */
  private static WeakReference<?> deploy(String url)
      throws IOException, ReflectiveOperationException {
    URL[] path = {locationOf(Webapp.class), locationOf(Consentd.class)};
    try (var loader = new URLClassLoader(path, ClassLoader.getPlatformClassLoader())) {
      loader.loadClass(Webapp.class.getName()).getMethod("run", String.class).invoke(null, url);
      return new WeakReference<>(loader);
    }
  }

  private static URL locationOf(Class<?> type) {
    return type.getProtectionDomain().getCodeSource().getLocation();
  }
}
