package io.github.consentd;

import java.io.Serializable;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;

/** The state that all calls of a {@link Consentd} and its views share. */
final class Client implements Serializable {
  private static final long serialVersionUID = 1;

  /** The builder's settings. The handlers can be null. */
  record Options(
      List<Endpoint.Config> endpoints, String tenant,
      Duration timeout, Duration writeTimeout, Duration segmentTimeout,
      Consumer<? super ConsentdException> onError, Consumer<? super Difference> onDifference)
      implements Serializable {

    private Object writeReplace() {
      return new Options(endpoints, tenant, timeout, writeTimeout, segmentTimeout,
          onError instanceof Serializable ? onError : null,
          onDifference instanceof Serializable ? onDifference : null);
    }
  }

  /** The options of a view. */
  record Mode(boolean similarGoods, boolean fullyConsistent) implements Serializable {}

  final Options options;
  final Session session;
  final transient Servers servers;
  final transient Reporter reporter;
  final transient Comparisons comparisons;

  /**
   * An outbox's queued rows whose opt-outs are acknowledged. Each maps to the choices that must
   * pass a probe before the row is sent again.
   */
  final transient AtomicReference<Map<StoredForm, Map<String, Boolean>>> heldForms =
      new AtomicReference<>(Map.of());

  Client(Options options, Session session) {
    this.options = options;
    this.session = session;
    servers = new Servers(options.endpoints());
    reporter = new Reporter(options.onError());
    comparisons = new Comparisons(options, session, servers, reporter);
  }

  static long deadlineAfter(Duration timeout) {
    return System.nanoTime() + timeout.toNanos();
  }

  /** A copy has its own connections and counters. */
  private Object readResolve() {
    return new Client(options, session);
  }
}
