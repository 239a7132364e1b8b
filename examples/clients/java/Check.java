import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import com.google.rpc.ErrorInfo;
import io.github.consentd.v1.*;
import io.grpc.*;
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.MetadataUtils;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.lang.System.Logger.Level;
import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.atomic.*;
import java.util.concurrent.locks.LockSupport;

/** Asks consentd for permissions. Connect once, and share the result between all threads. */
public final class Check implements AutoCloseable {
  public record Permission(boolean allowed, Reason reason) {}

  /** The time that a request can spare for {@link #allowed}. */
  private static final Duration SHORT_TIMEOUT = Duration.ofMillis(50);
  /** The time for connect, check and withdraw. */
  private static final Duration LONG_TIMEOUT = Duration.ofSeconds(10);
  /** The time after which a call is sent again, to the next server. */
  private static final Duration ATTEMPT_TIMEOUT = Duration.ofSeconds(2);
  /** The pause before another attempt to connect, or to withdraw. */
  private static final Duration PAUSE = Duration.ofMillis(200);

  /** Errors after which another attempt may succeed. A broken connection can give the last two. */
  private static final Set<Status.Code> TRANSIENT = Set.of(Status.Code.UNAVAILABLE,
      Status.Code.DEADLINE_EXCEEDED, Status.Code.RESOURCE_EXHAUSTED,
      Status.Code.INTERNAL, Status.Code.UNKNOWN);

  private static final System.Logger LOG = System.getLogger("consentd");

  private final List<? extends Channel> servers;
  private final List<ManagedChannel> ownChannels;
  private final LongAdder unanswered = new LongAdder();
  private final AtomicReference<RuntimeException> unloggedError = new AtomicReference<>();
  private final AtomicBoolean logsErrors = new AtomicBoolean();
  /** The thread starts with the first task. Tasks after {@link #close} are discarded. */
  private final ScheduledExecutorService timer = new ScheduledThreadPoolExecutor(1, task -> {
    var thread = new Thread(task, "consentd");
    thread.setDaemon(true);
    return thread;
  }, new ThreadPoolExecutor.DiscardPolicy());

  /** Uses a channel of the application, which {@link #close} leaves open. */
  public Check(Channel channel) {
    servers = List.of(channel);
    ownChannels = List.of();
  }

  private Check(List<ManagedChannel> channels) {
    servers = channels;
    ownChannels = channels;
    timer.scheduleWithFixedDelay(this::reconnect, 0, PAUSE.toMillis(), MILLISECONDS);
  }

  /**
   * Connects, and waits until a connection is ready. After ten seconds it returns without one, so
   * that the application also starts during an outage.
   *
   * @param addresses host:port of the sidecar, and then of any fallbacks, separated by commas
   * @param ca the PEM file with the replicas' CA; null if all servers are on this machine
   * @param tokenFile the file with the application's token, or null
   */
  public static Check connect(String addresses, String ca, String tokenFile) throws IOException {
    Objects.requireNonNull(addresses, "no address: name a server, such as localhost:7433");
    List<String> targets = List.of(addresses.strip().split("\\s*,\\s*", -1));
    targets.forEach(target -> validateAddress(target, ca));
    boolean hasOtherMachines = !targets.stream().allMatch(Check::isLoopback);

    var headers = new Metadata();
    if (tokenFile != null) {
      var authorization = Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);
      headers.put(authorization, "Bearer " + Files.readString(Path.of(tokenFile)).strip());
    }

    ChannelCredentials plaintext = InsecureChannelCredentials.create();
    ChannelCredentials credentials = ca == null ? plaintext
        : TlsChannelCredentials.newBuilder().trustManager(Path.of(ca).toFile()).build();
    var servers = new ArrayList<ManagedChannel>();
    for (String target : targets) {
      boolean isSidecar = isLoopback(target) && hasOtherMachines; // the CA is for those machines
      servers.add(Grpc.newChannelBuilder(target, isSidecar ? plaintext : credentials)
          .intercept(MetadataUtils.newAttachHeadersInterceptor(headers))
          .keepAliveTime(15, SECONDS)
          .build());
    }

    var consentd = new Check(servers);
    consentd.awaitConnection().ifPresentOrElse(Check::warmUp, () -> LOG.log(Level.WARNING,
        "no connection to " + addresses + ": nothing is allowed until there is one"));
    return consentd;
  }

  /** Waits up to 50 ms. It is false for a denial, without an id, and without an answer. */
  public boolean allowed(String subject, String permission) {
    return allowed(subject, permission, SHORT_TIMEOUT);
  }

  /** The same with another timeout, which applies to all servers together. */
  public boolean allowed(String subject, String permission, Duration timeout) {
    if (subject == null || subject.isBlank()) return false;

    try {
      return askAny(question(subject, permission, ""), deadlineAfter(timeout)).allowed();
    } catch (RuntimeException noAnswer) {
      unanswered.increment();
      unloggedError.set(noAnswer);
      if (!logsErrors.getAndSet(true)) timer.scheduleWithFixedDelay(this::logError, 0, 10, SECONDS);
      return false;
    }
  }

  /** Counts the calls of {@link #allowed} that got no answer. Export it as a metric. */
  public long unanswered() {
    return unanswered.sum();
  }

  /**
   * Returns the answer with its reason. An exception means that there is no answer.
   *
   * @param atLeast the revision of a write that the answer has to include, or ""
   */
  public Permission check(String subject, String permission, String atLeast) {
    return askAny(question(subject, permission, atLeast), deadlineAfter(LONG_TIMEOUT));
  }

  /**
   * Records a withdrawal, and returns its revision. It tries for ten seconds. After an exception
   * the withdrawal may be lost: store it, and send it again later.
   */
  public String withdraw(String subject, String permission) {
    var event = Event.newBuilder().setSubject(subject).setKind(EventKind.EVENT_KIND_WITHDRAWN)
        .setScope(Scope.newBuilder().addPermissions(permission));
    var request = WriteEventsRequest.newBuilder().setRequestId(newRequestId()).addEvents(event);

    WriteEventsResponse reply = write(request.build());
    if (reply.getUncoveredCount() > 0) {
      throw new IllegalArgumentException("the policy has no " + permission + ": check its spelling");
    }
    return reply.getRevision();
  }

  /** Returns the channel of the first server, for other calls such as BatchCheck. */
  public Channel channel() {
    return servers.get(0);
  }

  @Override
  public void close() {
    timer.shutdown();
    ownChannels.forEach(ManagedChannel::shutdown);
    logError();
  }

  private static CheckRequest question(String subject, String permission, String atLeast) {
    return CheckRequest.newBuilder().setSubject(subject).addPermissions(permission)
        .setConsistency(Consistency.newBuilder().setAtLeast(atLeast)).build();
  }

  /** Asks the servers in order. Each but the last gets half of the time, in case it hangs. */
  private Permission askAny(CheckRequest question, Deadline end) {
    List<? extends Channel> candidates = candidates();
    int last = candidates.size() - 1;
    for (Channel server : candidates.subList(0, last)) {
      Deadline half = Deadline.after(end.timeRemaining(NANOSECONDS) / 2, NANOSECONDS);
      try {
        return ask(server, question, half.minimum(deadlineAfter(ATTEMPT_TIMEOUT)));
      } catch (StatusRuntimeException error) {
        if (!isTransient(error)) throw error;
      }
    }
    return ask(candidates.get(last), question, end);
  }

  /** Returns the connected servers, or all if there is none. */
  private List<? extends Channel> candidates() {
    List<ManagedChannel> connected = ownChannels.stream().filter(Check::isReady).toList();
    return connected.isEmpty() ? servers : connected;
  }

  private static Permission ask(Channel server, CheckRequest question, Deadline end) {
    CheckResponse reply;
    long sentAt;
    do {
      sentAt = System.nanoTime();
      reply = PermissionServiceGrpc.newBlockingStub(server).withDeadline(end).check(question);
    } while (isOutdated(reply, sentAt));

    CheckResult result = reply.getResults(0);
    if (!result.hasAnswer()) throw StatusProto.toStatusRuntimeException(result.getStatus());
    return new Permission(result.getAnswer().getAllowed(), result.getAnswer().getReason());
  }

  /** A reply that was long on its way may lack a withdrawal. Older servers name no bound. */
  private static boolean isOutdated(CheckResponse reply, long sentAt) {
    Duration age = Duration.ofSeconds(reply.getAge().getSeconds(), reply.getAge().getNanos())
        .plusNanos(System.nanoTime() - sentAt);
    return reply.getStalenessBoundMs() > 0 && age.toMillis() > reply.getStalenessBoundMs();
  }

  /** Sends a write to the servers in turn. Its request id keeps it from being recorded twice. */
  private WriteEventsResponse write(WriteEventsRequest request) {
    Deadline end = deadlineAfter(LONG_TIMEOUT);
    for (int attempt = 0; ; attempt++) {
      List<? extends Channel> candidates = candidates();
      try {
        return RecordServiceGrpc.newBlockingStub(candidates.get(attempt % candidates.size()))
            .withDeadline(end.minimum(deadlineAfter(ATTEMPT_TIMEOUT)))
            .writeEvents(request);
      } catch (StatusRuntimeException error) {
        if (!isTransient(error)) throw error;
        LockSupport.parkNanos(PAUSE.toNanos());
        if (end.isExpired()) throw error;
      }
    }
  }

  /** Returns a UUID of version 7: 48 bits of milliseconds, the version, and random bits. */
  private static String newRequestId() {
    UUID random = UUID.randomUUID();
    long timeAndVersion = System.currentTimeMillis() << 16 | 0x7000;
    return new UUID(timeAndVersion, random.getLeastSignificantBits()).toString();
  }

  private static void validateAddress(String address, String ca) {
    boolean lacksPort = address.isEmpty() || isLoopback(address + ":0");
    if (lacksPort || address.matches("(unix|https?):/.*")) {
      throw new IllegalArgumentException(
          "\"" + address + "\" isn't a port of the gRPC API: write it like localhost:7433");
    }
    if (ca == null && !isLoopback(address)) {
      throw new IllegalArgumentException(
          address + " may be another machine, which needs TLS: name the file with its CA");
    }
  }

  private static boolean isLoopback(String address) {
    return address.matches("(?i)(localhost|127(\\.\\d+){3}|\\[::1]):\\d+");
  }

  private Optional<ManagedChannel> awaitConnection() {
    Deadline end = deadlineAfter(LONG_TIMEOUT);
    while (!end.isExpired() && !Thread.currentThread().isInterrupted()) {
      Optional<ManagedChannel> ready = ownChannels.stream().filter(Check::isReady).findFirst();
      if (ready.isPresent()) return ready;
      LockSupport.parkNanos(MILLISECONDS.toNanos(10));
    }
    return Optional.empty();
  }

  /** Loads the classes of a call and of its reply. That takes longer than a request can wait. */
  private static void warmUp(Channel server) {
    var reply = CheckResponse.newBuilder()
        .setAge(com.google.protobuf.Duration.getDefaultInstance())
        .addResults(CheckResult.newBuilder()
            .setAnswer(Answer.newBuilder().setReason(Reason.REASON_NO_CONSENT)))
        .build();
    PermissionServiceGrpc.getCheckMethod()
        .parseResponse(new ByteArrayInputStream(reply.toByteArray()));

    try {
      ask(server, question("", "", ""), deadlineAfter(ATTEMPT_TIMEOUT));
    } catch (StatusRuntimeException expected) {
      // The server refuses a question about nobody.
    }
  }

  /** grpc-java waits up to two minutes between attempts to connect, and has no setting for that. */
  private void reconnect() {
    for (ManagedChannel server : ownChannels) {
      if (server.getState(true) == ConnectivityState.TRANSIENT_FAILURE) server.resetConnectBackoff();
    }
  }

  /** The timer logs the newest error, so that an outage neither floods the log nor slows requests. */
  private void logError() {
    RuntimeException error = unloggedError.getAndSet(null);
    if (error != null) LOG.log(Level.WARNING, "denied without an answer", error);
  }

  private static boolean isReady(ManagedChannel server) {
    return server.getState(true) == ConnectivityState.READY;
  }

  private static boolean isTransient(StatusRuntimeException error) {
    return TRANSIENT.contains(error.getStatus().getCode());
  }

  private static Deadline deadlineAfter(Duration timeout) {
    return Deadline.after(timeout.toNanos(), NANOSECONDS);
  }

  public static void main(String[] args) throws Exception {
    String anna = "anna@example.com";
    String web = "recommendations/web";
    try (Check consentd = connect(System.getenv("CONSENTD_ADDR"), System.getenv("CONSENTD_CA"),
        System.getenv("CONSENTD_TOKEN_FILE"))) {
      System.out.println(consentd.check(anna, web, ""));

      String revision = consentd.withdraw(anna, web);
      System.out.println(consentd.check(anna, web, revision));
      System.out.println(consentd.allowed(anna, web) ? "personalized page" : "general page");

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
