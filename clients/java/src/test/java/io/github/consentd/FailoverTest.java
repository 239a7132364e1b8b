package io.github.consentd;

import static io.github.consentd.FakeServer.ALLOW;
import static io.github.consentd.FakeServer.DENY;
import static io.github.consentd.FakeServer.STALE;
import static io.github.consentd.FakeServer.async;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.consentd.FakeServer.Peer;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.Future;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests which server and which connection get a request after an error. */
@Timeout(120)
class FailoverTest {
  private static final String OTHER_CLUSTER = STALE.replace("{}", "{\"other_cluster\": \"true\"}");

  private final FakeServer sidecar = new FakeServer();
  private final FakeServer replica = new FakeServer();
  private Consentd consentd = sidecar.builder().build();

  FailoverTest() throws IOException {}

  @AfterEach
  void stop() throws IOException {
    sidecar.close();
    replica.close();
  }

  @Test
  void unavailableServerLosesIdleAndBusyConnections() throws Exception {
    var slow = check();
    Peer busy = sidecar.accept();

    var retried = check();
    assertTrue(sidecar.accept().serve(503, "from a proxy").isClosed());
    sidecar.accept().serve(200, ALLOW);
    assertTrue(retried.get());

    assertTrue(busy.serve(200, ALLOW).isClosed());
    assertTrue(slow.get());
  }

  @Test
  void unavailableSegmentLosesItsConnection() throws Exception {
    async(() -> consentd.filter("ads", List.of("anna")));
    assertTrue(sidecar.accept().serve(200, "{\"status\": " + STALE + "}").isClosed());
  }

  @Test
  void lateAnswerKeepsItsConnection() throws Exception {
    var allowed = check();
    String late = "{\"age\": \"3s\", \"staleness_bound_ms\": 2000, " + ALLOW.substring(1);
    sidecar.accept().serve(200, late).serve(200, DENY);
    assertFalse(allowed.get());
  }

  @Test
  void otherClusterIsFencedUntilTheSidecarRecovers() throws Exception {
    consentd = sidecar.builder().fallback(replica.url(), null, null).build();
    var older = check();
    Peer delayed = sidecar.accept();
    FakeServer.read(delayed.in());
    var failedOver = check();
    sidecar.accept().socket().close();
    Peer foreign = replica.accept();

    var fenced = check();
    sidecar.accept().serve(503, OTHER_CLUSTER);
    sidecar.accept().socket().close();
    sidecar.accept().socket().close();
    assertFalse(fenced.get());

    // Responses to earlier requests neither clear nor bypass the fence.
    delayed.respond(200, DENY);
    assertFalse(older.get());
    foreign.serve(200, ALLOW);
    Peer recovered = sidecar.accept().serve(200, DENY);
    assertFalse(failedOver.get());
    assertEquals(0, replica.acceptWaiting());

    var allowed = check();
    recovered.serve(503, STALE);
    foreign.serve(200, ALLOW);
    assertTrue(allowed.get());
  }

  private Future<Boolean> check() {
    return async(() -> consentd.allowed("anna", "ads"));
  }
}
