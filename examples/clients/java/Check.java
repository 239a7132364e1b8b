import static java.util.concurrent.TimeUnit.NANOSECONDS;

import com.google.common.util.concurrent.Futures;
import com.google.rpc.ErrorInfo;
import io.github.consentd.v1.*;
import io.grpc.*;
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.MetadataUtils;
import java.io.IOException;
import java.nio.file.*;
import java.time.Duration;

/**
 * Shows a check and a withdrawal with generated gRPC stubs. For an application, use the package in
 * clients/java, which also has consents, signals, segments, retries and failover.
 */
public final class Check implements AutoCloseable {
  public record Permission(boolean allowed, Reason reason) {}

  private static final Duration TIMEOUT = Duration.ofSeconds(10);

  private final ManagedChannel channel;

  private Check(ManagedChannel channel) {
    this.channel = channel;
  }

  /**
   * Creates a client for all threads.
   *
   * @param address host:port of the gRPC API
   * @param ca the PEM file with the server's CA, or null for a server on this machine
   * @param tokenFile the file with the application's token, or null
   */
  public static Check connect(String address, String ca, String tokenFile) throws IOException {
    if (ca == null && !address.matches("(?i)(localhost|127(\\.\\d+){3}|\\[::1]):\\d+")) {
      throw new IllegalArgumentException(
          address + " needs TLS: pass a CA file, or use an address such as localhost:7433");
    }
    ChannelCredentials credentials = ca == null ? InsecureChannelCredentials.create()
        : TlsChannelCredentials.newBuilder().trustManager(Path.of(ca).toFile()).build();

    var headers = new Metadata();
    if (tokenFile != null) {
      var authorization = Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);
      headers.put(authorization, "Bearer " + Files.readString(Path.of(tokenFile)).strip());
    }

    return new Check(Grpc.newChannelBuilder(address, credentials)
        .intercept(MetadataUtils.newAttachHeadersInterceptor(headers))
        .build());
  }

  /**
   * Returns the answer, or throws if there is none. Treat an exception as a denial.
   *
   * @param atLeast the revision of a write that the answer must include, or ""
   */
  public Permission check(String subject, String permission, String atLeast) {
    var request = CheckRequest.newBuilder().setSubject(subject).addPermissions(permission)
        .setConsistency(Consistency.newBuilder().setAtLeast(atLeast));
    var stub = PermissionServiceGrpc.newBlockingStub(reconnected())
        .withDeadlineAfter(TIMEOUT.toNanos(), NANOSECONDS);

    for (int attempt = 0; attempt < 3; attempt++) {
      long sentAt = System.nanoTime();
      CheckResponse response = stub.check(request.build());
      if (isFresh(response, sentAt)) {
        CheckResult result = response.getResults(0);
        if (!result.hasAnswer()) throw StatusProto.toStatusRuntimeException(result.getStatus());
        return new Permission(result.getAnswer().getAllowed(), result.getAnswer().getReason());
      }
    }
    throw Status.UNAVAILABLE.withDescription("the answer is stale").asRuntimeException();
  }

  /** A response that was delayed may lack a withdrawal. */
  private static boolean isFresh(CheckResponse response, long sentAt) {
    Duration age = Duration.ofSeconds(response.getAge().getSeconds(), response.getAge().getNanos())
        .plusNanos(System.nanoTime() - sentAt);
    return response.getStalenessBoundMs() == 0 || age.toMillis() <= response.getStalenessBoundMs();
  }

  /**
   * Records a withdrawal, and returns its revision. After an exception, the withdrawal may be lost:
   * store it, and send it again later.
   */
  public String withdraw(String subject, String permission) {
    var event = Event.newBuilder().setSubject(subject).setKind(EventKind.EVENT_KIND_WITHDRAWN)
        .setScope(Scope.newBuilder().addPermissions(permission));
    var request = WriteEventsRequest.newBuilder().addEvents(event).build();

    // The write must outlive its caller. A forked context ignores the caller's cancellation and
    // deadline, and getUnchecked ignores interrupts, which would cancel a blocking stub's call.
    WriteEventsResponse response;
    Context detached = Context.current().fork();
    Context previous = detached.attach();
    try {
      response = Futures.getUnchecked(RecordServiceGrpc.newFutureStub(reconnected())
          .withWaitForReady()
          .withDeadlineAfter(TIMEOUT.toNanos(), NANOSECONDS)
          .writeEvents(request));
    } finally {
      detached.detach(previous);
    }

    if (response.getUncoveredCount() > 0) {
      throw new IllegalArgumentException("unknown " + permission + ": check its spelling");
    }
    return response.getRevision();
  }

  /** Skips grpc-java's reconnect backoff, which grows to two minutes and can't be configured. */
  private Channel reconnected() {
    if (channel.getState(false) == ConnectivityState.TRANSIENT_FAILURE) {
      channel.resetConnectBackoff();
    }
    return channel;
  }

  @Override
  public void close() {
    channel.shutdown();
  }

  public static void main(String[] args) throws Exception {
    String anna = "anna@example.com";
    String web = "recommendations/web";
    try (Check consentd = connect(System.getenv("CONSENTD_ADDR"), System.getenv("CONSENTD_CA"),
        System.getenv("CONSENTD_TOKEN_FILE"))) {
      System.out.println(consentd.check(anna, web, ""));

      String revision = consentd.withdraw(anna, web);
      System.out.println(consentd.check(anna, web, revision));

      try {
        consentd.check(anna, "recommendations/fax", "");
      } catch (StatusRuntimeException error) {
        System.out.println(error.getMessage());
        for (var detail : StatusProto.fromThrowable(error).getDetailsList()) {
          if (detail.is(ErrorInfo.class)) System.out.println(detail.unpack(ErrorInfo.class));
        }
      }
    }
  }
}
