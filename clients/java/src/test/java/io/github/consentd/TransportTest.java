package io.github.consentd;

import static io.github.consentd.FakeServer.WRITTEN;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.BufferedReader;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.StandardProtocolFamily;
import java.net.UnixDomainSocketAddress;
import java.nio.channels.Channels;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import java.util.function.Consumer;
import java.util.logging.Logger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

/** Each test acts as the server on a Unix socket, while another thread calls the client. */
@Timeout(120)
class TransportTest {
  @TempDir Path directory;
  private ServerSocketChannel server;
  private Consentd.Builder builder;

  @BeforeEach
  void listen() throws IOException {
    Path socket = directory.resolve("http.sock");
    server = ServerSocketChannel.open(StandardProtocolFamily.UNIX);
    server.bind(UnixDomainSocketAddress.of(socket));
    builder = Consentd.builder("unix://" + socket).timeout(Duration.ofMinutes(10));
  }

  @AfterEach
  void stop() throws IOException {
    server.close();
  }

  @Test
  void tokenIsReloadedAndNeverSerialized() throws Exception {
    Path file = directory.resolve("token");
    Consentd consentd = builder.tokenFile(file).tenant("shop-b").build();
    for (String token : List.of("cd_first", "cd_second")) {
      Files.writeString(file, token + "\n");
      var allowed = CompletableFuture.supplyAsync(() -> consentd.allowed("anna", "ads"));

      String request = respond(answer(true, "", ""));
      assertTrue(allowed.get());
      assertTrue(request.contains("Authorization: Bearer " + token + "\n"), request);
      assertTrue(request.contains("\"tenant\":\"shop-b\""), request);
      assertFalse(new String(Copies.serialize(consentd), UTF_8).contains(token));
    }
  }

  @Test
  void copySeesEarlierWritesAndDropsAnUnserializableHandler() throws Exception {
    Consentd consentd = builder.onError(error -> { }).build();
    var write = CompletableFuture.runAsync(() -> consentd.withdraw("anna", "ads"));
    respond(WRITTEN);
    write.get();

    Consentd copy = Copies.copy(consentd.forSimilarGoods());
    var allowed = CompletableFuture.supplyAsync(() -> copy.allowed("anna", "ads"));
    String request = respond(answer(false, "", ""));
    assertFalse(allowed.get());
    assertTrue(request.contains("\"at_least\":\"AQAAAAAAAAABAAAAAAAAAAI\""), request);
    assertTrue(request.contains("\"similar_goods\":true"), request);
  }

  @Test
  void urlsAreValidated() {
    Consentd.builder("http://shop_consentd_1:7436/").build();
    for (String url : List.of("", "a:7436", "http://", "ftp://a", "http://a:65536", "unix:a")) {
      var error = assertThrows(IllegalArgumentException.class, Consentd.builder(url)::build);
      assertTrue(error.getMessage().startsWith("invalid URL"), error.getMessage());
    }
  }

  @Test
  void vendorsMayBeAnyCollection() throws Exception {
    Consentd consentd = builder.build();
    Collection<Integer> vendors = Map.of(8, "bidder").keySet();

    // The second check lists the allowed vendors of the first.
    for (int i = 0; i < 2; i++) {
      Subject visitor = Subject.of("anna").withVendors(vendors);
      var answer = CompletableFuture.supplyAsync(() -> consentd.check(visitor, "ads"));
      String request = respond(answer(true,
          ", \"allowed_vendors\": [8]", ", \"considered\": {\"vendors\": 1}"));
      assertTrue(request.contains("{\"vendors\":[8]}"), request);
      vendors = answer.get().allowedVendors();
      assertEquals(Set.of(8), vendors);
    }
  }

  @Test
  void vendorsMustBeConsidered() throws Exception {
    Consentd consentd = builder.build();
    Subject visitor = Subject.of("anna").withGpp("DBAA", 2).withVendors(List.of(7, 8));
    var answer = CompletableFuture.supplyAsync(() -> consentd.check(visitor, "ads"));
    String request = respond(answer(false,
        ", \"allowed_vendors\": [8]", ", \"considered\": {\"gpp\": true, \"vendors\": 2}"));
    assertTrue(request.contains("{\"gpp\":\"DBAA\",\"gpp_sid\":[2],\"vendors\":[7,8]}"), request);
    assertFalse(answer.get().allowed());
    assertEquals(Set.of(8), answer.get().allowedVendors());

    var allowed = CompletableFuture.supplyAsync(() -> consentd.allowed(visitor, "ads"));
    respond(answer(true, "", ", \"considered\": {\"gpp\": true}"));
    assertFalse(allowed.get());
  }

  @Test
  void interruptsDoNotEndAWrite() throws Exception {
    var write = new FutureTask<>(() -> {
      Thread.currentThread().interrupt();
      builder.build().withdraw("anna", "ads");
      return Thread.interrupted();
    });
    var caller = new Thread(write);
    caller.start();

    for (int attempt = 0; attempt < 3; attempt++) {
      try (SocketChannel lost = server.accept()) {
        read(lost);
        caller.interrupt();
      }
    }
    respond(WRITTEN);
    assertTrue(write.get(), "the interrupt flag wasn't restored");
  }

  @Test
  void interruptEndsACheck() throws Exception {
    var check = new FutureTask<>(
        () -> List.of(builder.build().allowed("anna", "ads"), Thread.interrupted()));
    var caller = new Thread(check);
    caller.start();

    try (SocketChannel hanging = server.accept()) {
      read(hanging);
      caller.interrupt();
      assertEquals(List.of(false, true), check.get());
    }
  }

  @Test
  void deadlineAppliesToHandshakesAndUnreadRequests() throws IOException {
    try (var silent = new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1"))) {
      for (String scheme : List.of("http", "https")) {
        var errors = new ArrayList<ConsentdException>();
        Consentd consentd = Consentd.builder(scheme + "://127.0.0.1:" + silent.getLocalPort())
            .timeout(Duration.ofMillis(500)).onError(errors::add).build();

        List<String> ids = Collections.nCopies(50_000, "x".repeat(200)); // exceeds socket buffers
        assertEquals(List.of(), consentd.filter("ads", ids));
        assertTrue(errors.get(0).getMessage().contains("timed out"), errors.toString());
      }
    }
  }

  @Test
  void outageNeverEndsASegment() throws IOException {
    server.close();
    Consentd consentd = builder.segmentTimeout(Duration.ofMillis(50)).build();
    var audience = consentd.segment("ads", List.of("anna")).iterator();

    assertThrows(ConsentdException.class, audience::hasNext);
    assertThrows(ConsentdException.class, audience::hasNext);
    assertThrows(ConsentdException.class, () -> consentd.reasons("ads", List.of("anna")));
    assertEquals(3, consentd.unanswered());
  }

  @Test
  void outageIsLoggedOnceAndAFailingHandlerStillDenies() throws IOException {
    server.close();
    var lines = new ArrayList<String>();
    Logger log = Logger.getLogger("io.github.consentd");
    log.setFilter(line -> !lines.add(line.getMessage()));
    Consentd consentd = builder.build();
    for (int i = 0; i < 3; i++) {
      assertFalse(consentd.allowed("anna", "ads"));
    }
    assertEquals(1, lines.size(), lines.toString());

    Consumer<Object> failing = error -> {
      throw new IllegalStateException();
    };
    assertFalse(builder.onError(failing).build().allowed("anna", "ads"));
    log.setFilter(null);
  }

  @Test
  void endOfOutageIsLoggedOnce() {
    var lines = new ArrayList<String>();
    Logger log = Logger.getLogger("io.github.consentd");
    log.setFilter(line -> !lines.add(line.getMessage()));
    var reporter = new Reporter(null);
    long before = System.nanoTime();
    reporter.countUnanswered(new ConsentdException("", "timed out").retryable(true));

    reporter.noteAnswered(before + Duration.ofSeconds(3).toNanos());
    assertEquals(1, lines.size(), lines.toString());

    for (int i = 0; i < 2; i++) {
      reporter.noteAnswered(System.nanoTime() + Duration.ofSeconds(6).toNanos());
    }
    log.setFilter(null);
    assertEquals(List.of("checks are succeeding again"), lines.subList(1, lines.size()));
  }

  private static String answer(boolean allowed, String answerFields, String responseFields) {
    return "{\"results\": [{\"permission\": \"ads\", \"answer\": {\"allowed\": " + allowed
        + ", \"decision\": \"DECISION_" + (allowed ? "ALLOW" : "DENY") + "\", \"reason\": 1"
        + answerFields + "}}]" + responseFields + "}";
  }

  /** Serves one request on a new connection, and returns the request. */
  private String respond(String body) throws IOException {
    try (SocketChannel connection = server.accept()) {
      String request = read(connection);
      connection.write(UTF_8.encode("HTTP/1.1 200 OK\r\n\r\n" + body));
      return request;
    }
  }

  private static String read(SocketChannel connection) throws IOException {
    return FakeServer.read(new BufferedReader(Channels.newReader(connection, UTF_8)));
  }
}
