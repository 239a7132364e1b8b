package io.github.consentd;

import java.io.File;
import java.io.Serializable;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Consumer;
import java.util.function.Function;

/**
 * A client for consentd. Build one, and share it between all threads:
 *
 * <pre>{@code
 * Consentd consentd =
 *     Consentd.builder("http://127.0.0.1:7436").timeout(Duration.ofMillis(50)).build();
 * if (consentd.allowed("user-42", "recommendations")) {
 *   // Use the person's data.
 * }
 * }</pre>
 *
 * <p>Checks include the client's own earlier writes. An interrupt fails a check, but a write
 * continues until its timeout. Both leave the thread's interrupt flag set.
 *
 * <p>A serialized copy, such as in a Spark task, has the same options and sees the writes so far.
 * It has its own connections and counters, and reads the token and CA files on its own machine.
 */
public final class Consentd implements AutoCloseable, Serializable {
  private static final long serialVersionUID = 1;

  /** The state that this client shares with its views. */
  private final Client client;
  /** The options of this view. */
  private final Client.Mode mode;

  private Consentd(Client client, Client.Mode mode) {
    this.client = client;
    this.mode = mode;
  }

  /**
   * Starts to build a client.
   *
   * @param url the HTTP API of a sidecar or replica, such as {@code http://127.0.0.1:7436},
   *     {@code https://n1.internal:7436} or {@code unix:///run/consentd-sidecar/http.sock}
   * @return a builder with the default options
   */
  public static Builder builder(String url) {
    return new Builder(url);
  }

  /**
   * Returns whether a permission is allowed. It fails closed: an error, such as an outage or a
   * misspelled permission, is counted in {@link #unanswered}, and logged or passed to {@link
   * Builder#onError}.
   *
   * @param subject the person's id. Null or an empty string is denied without a request.
   * @param permission a permission of the policy, such as {@code newsletter/email}
   * @return true if allowed, and false for a denial or an error
   */
  public boolean allowed(String subject, String permission) {
    return allowed(Subject.of(subject), permission);
  }

  /**
   * Like {@link #allowed(String, String)}, with aliases and signals.
   *
   * @param subject the person
   * @param permission a permission of the policy
   * @return true if allowed, and false for a denial or an error
   */
  public boolean allowed(Subject subject, String permission) {
    try {
      return check(subject, permission).allowed();
    } catch (ConsentdException e) {
      client.reporter.report(e);
      return false;
    }
  }

  /**
   * Returns the decision with its reason. A denial is returned, so test {@link Answer#allowed}.
   *
   * @param subject the person's id. Null or an empty string is denied without a request.
   * @param permission a permission of the policy
   * @return the answer
   * @throws ConsentdException if there is no answer
   */
  public Answer check(String subject, String permission) {
    return check(Subject.of(subject), permission);
  }

  /**
   * Like {@link #check(String, String)}, with aliases and signals.
   *
   * @param subject the person
   * @param permission a permission of the policy
   * @return the answer
   * @throws ConsentdException if there is no answer
   */
  public Answer check(Subject subject, String permission) {
    return Checks.check(client, mode, subject, List.of(permission)).get(0);
  }

  /**
   * Checks several permissions in one request, such as for a settings page.
   *
   * @param subject the person's id. Null or an empty string is denied without a request.
   * @param permissions up to 64 permissions
   * @return the answer for each permission, in order, including denials
   * @throws ConsentdException if any permission has no answer
   */
  public Map<String, Answer> checkAll(String subject, Collection<String> permissions) {
    return checkAll(Subject.of(subject), permissions);
  }

  /**
   * Like {@link #checkAll(String, Collection)}, with aliases and signals.
   *
   * @param subject the person
   * @param permissions up to 64 permissions
   * @return the answer for each permission, in order, including denials
   * @throws ConsentdException if any permission has no answer
   */
  public Map<String, Answer> checkAll(Subject subject, Collection<String> permissions) {
    List<String> names = List.copyOf(permissions);
    List<Answer> answers = Checks.check(client, mode, subject, names);

    var byPermission = new LinkedHashMap<String, Answer>();
    for (int i = 0; i < names.size(); i++) {
      byPermission.put(names.get(i), answers.get(i));
    }
    return Collections.unmodifiableMap(byPermission);
  }

  /**
   * Filters the candidates of one request, with the timeout of a single check. It fails closed like
   * {@link #allowed(String, String)}. For a job, use {@link #segment(String, Iterable)}, which
   * throws instead.
   *
   * @param permission a permission of the policy
   * @param subjects up to 50,000 ids. Invalid ones are left out, and counted in {@link #withoutId}.
   * @return a new list of the allowed ids, in order, which is empty after an error
   */
  public List<String> filter(String permission, Collection<String> subjects) {
    return filter(permission, subjects, Function.identity());
  }

  /**
   * Like {@link #filter(String, Collection)}, for your own objects.
   *
   * @param <T> the type of the candidates
   * @param permission a permission of the policy
   * @param candidates up to 50,000 candidates
   * @param idOf returns a candidate's id, or null if it has none
   * @return a new list of the allowed candidates, in order, which is empty after an error
   */
  public <T> List<T> filter(
      String permission, Collection<? extends T> candidates, Function<? super T, String> idOf) {
    try {
      return segments(permission).filter(candidates, idOf);
    } catch (ConsentdException e) {
      client.reporter.report(e);
      return new ArrayList<>();
    }
  }

  /**
   * Filters a segment of any size while you iterate. It checks 5,000 ids at a time, and rechecks
   * expired answers, so it skips anyone who withdraws during the job.
   *
   * <p>The iterator retries each request for {@link Builder#segmentTimeout}, and then throws {@link
   * ConsentdException}. An outage therefore never looks like an empty segment.
   *
   * @param permission a permission of the policy
   * @param subjects the ids. Invalid ones are skipped, and counted in {@link #withoutId}.
   * @return the allowed ids, in order
   */
  public Iterable<String> segment(String permission, Iterable<String> subjects) {
    return segment(permission, subjects, Function.identity());
  }

  /**
   * Like {@link #segment(String, Iterable)}, for your own objects. It reads up to 5,000 rows ahead,
   * so the source must not reuse one mutable object for all rows.
   *
   * @param <T> the type of the rows
   * @param permission a permission of the policy
   * @param rows the rows
   * @param idOf returns a row's id, or null if it has none
   * @return the allowed rows, in order
   */
  public <T> Iterable<T> segment(
      String permission, Iterable<? extends T> rows, Function<? super T, String> idOf) {
    Segments segments = segments(permission);
    return () -> new SegmentIterator<>(segments, rows.iterator(), idOf);
  }

  /**
   * Returns an answer for each id, such as for a report. Unlike a segment, it doesn't recheck, so
   * it misses withdrawals during the call. An allowed answer has the combined obligations of up to
   * 5,000 ids.
   *
   * @param permission a permission of the policy
   * @param subjects the ids. Invalid ones get {@code NO_ID}, and are counted in {@link #withoutId}.
   * @return the answers, in the order of the ids
   * @throws ConsentdException if a request fails for {@link Builder#segmentTimeout}
   */
  public List<Answer> reasons(String permission, Collection<String> subjects) {
    return segments(permission).reasons(subjects);
  }

  private Segments segments(String permission) {
    return new Segments(client, mode, Objects.requireNonNull(permission, "permission"));
  }

  /**
   * Records a submitted form in one write: a consent for each yes, and a refusal for each no. You
   * can send a form again at any time, because its yes never overrides a later no. If the form is
   * rejected, the server still records its refusals.
   *
   * @param form the form
   * @throws FormException for every failure, including an invalid form, a yes without effect, and a
   *     no that a later consent overrides
   */
  public void recordForm(Form form) {
    new FormWriter(client, form).write();
  }

  /**
   * Sends an outbox's forms, and logs failures. Run only one call at a time, and keep the client:
   * it remembers the stuck forms of its last call, and skips them while the policy lacks one of
   * their permissions.
   *
   * @param forms the undelivered forms, oldest first
   * @return the ids of the forms that are done. Mark them as delivered in this order, and call
   *     again with the rest.
   */
  public List<Long> deliverForms(List<StoredForm> forms) {
    return new FormDelivery(client).run(forms);
  }

  /**
   * Records a withdrawal of consent.
   *
   * @param subject the person's id
   * @param permission the permission to withdraw
   * @param otherPermissions more permissions to withdraw
   * @throws ConsentdException if the withdrawal may not be recorded. Keep it, and send it again.
   */
  public void withdraw(String subject, String permission, String... otherPermissions) {
    String[] permissions = join(permission, otherPermissions).toArray(new String[0]);
    record(Event.of(subject, Event.Kind.WITHDRAWN).withPermissions(permissions));
  }

  /**
   * Erases a person's records in one write, such as when they delete their account.
   *
   * @param subject the person's id
   * @param otherIds the person's other ids
   * @throws ConsentdException if the erasure may not be recorded. Keep it, and send it again.
   */
  public void erase(String subject, String... otherIds) {
    Writes.record(client,
        join(subject, otherIds).stream().map(id -> Event.of(id, Event.Kind.ERASED)).toList());
  }

  /**
   * Like {@link #erase}, but sends the time of the erasure. A newer consent stays valid (see
   * docs/requests.md#erasure). Such a consent is passed to {@link Builder#onError}.
   *
   * @param occurredAt the time of the erasure
   * @param subject the person's id
   * @param otherIds the person's other ids
   * @throws ConsentdException if the erasure may not be recorded. Keep it, and send it again.
   */
  public void eraseAt(Instant occurredAt, String subject, String... otherIds) {
    if (occurredAt == null) {
      throw new ConsentdException(
          "INVALID_ARGUMENT", "occurredAt is null: pass the time of the erasure");
    }

    Writes.record(client, join(subject, otherIds).stream()
        .map(id -> Event.of(id, Event.Kind.ERASED).withOccurredAt(occurredAt)).toList());
  }

  /**
   * Records any event. A consent without effect is logged, and passed to {@link Builder#onError}.
   *
   * @param event the event
   * @throws ConsentdException if the event may not be recorded, or with the reason {@code
   *     UNCOVERED} if it is recorded under a name that the policy lacks
   */
  public void record(Event event) {
    Writes.record(client, List.of(event));
  }

  private static List<String> join(String first, String[] others) {
    var all = new ArrayList<String>();
    all.add(first);
    Collections.addAll(all, others);
    return all;
  }

  /**
   * Compares your application's decision with consentd's in the background (shadow mode). It never
   * blocks or throws. The server's metrics count the results, and {@link Builder#onDifference}
   * receives the mismatches.
   *
   * @param subject the person's id
   * @param permission a permission of the policy
   * @param own whether your application allows the use
   */
  public void compare(String subject, String permission, boolean own) {
    compare(Subject.of(subject), permission, own);
  }

  /**
   * Like {@link #compare(String, String, boolean)}, with aliases and signals.
   *
   * @param subject the person
   * @param permission a permission of the policy
   * @param own whether your application allows the use
   */
  public void compare(Subject subject, String permission, boolean own) {
    client.comparisons.add(subject, permission, own, mode.similarGoods());
  }

  /**
   * Returns a view for checks that include the latest writes of other processes. Each such check
   * costs a round trip to the leader.
   *
   * @return a view that shares this client's connections, writes and counters
   */
  public Consentd fullyConsistent() {
    return new Consentd(client, new Client.Mode(mode.similarGoods(), true));
  }

  /**
   * Returns a view for checks of advertising for goods that are similar to those the person bought,
   * as the existing-customer exemption requires.
   *
   * @return a view that shares this client's connections, writes and counters
   */
  public Consentd forSimilarGoods() {
    return new Consentd(client, new Client.Mode(true, mode.fullyConsistent()));
  }

  /**
   * Counts the checks, filters and segments that failed. Export it as a metric, and alert on it.
   *
   * @return the count since this client was created
   */
  public long unanswered() {
    return client.reporter.unanswered.sum();
  }

  /**
   * Counts the rows of filters, segments and reasons that had no valid id.
   *
   * @return the count since this client was created
   */
  public long withoutId() {
    return client.reporter.withoutId.sum();
  }

  /** Sends queued comparisons, and closes idle connections. Later calls reconnect. */
  @Override
  public void close() {
    client.comparisons.flush();
    client.servers.close();
  }

  /** The options of a client. A builder isn't thread-safe. */
  public static final class Builder {
    private static final Duration MAX_TIMEOUT = Duration.ofDays(365);

    private final String url;
    private final List<Endpoint.Config> fallbacks = new ArrayList<>();
    private File tokenFile;
    private File caFile;
    private String tenant = "";
    private Duration timeout = Duration.ofSeconds(5);
    private Duration writeTimeout;
    private Duration segmentTimeout;
    private Consumer<? super ConsentdException> onError;
    private Consumer<? super Difference> onDifference;

    private Builder(String url) {
      this.url = Objects.requireNonNull(url, "url");
    }

    /**
     * Sets the deadline of a check or filter, which includes DNS, connecting, TLS and retries.
     *
     * @param timeout 5 seconds by default. In a request path, 50 ms is recommended.
     * @return this builder
     */
    public Builder timeout(Duration timeout) {
      this.timeout = validated("timeout", timeout);
      return this;
    }

    /**
     * Sets how long a write is retried.
     *
     * @param timeout by default 5 seconds, or the timeout of a check if that is longer
     * @return this builder
     */
    public Builder writeTimeout(Duration timeout) {
      writeTimeout = validated("writeTimeout", timeout);
      return this;
    }

    /**
     * Sets how long each request of {@code segment} and {@code reasons} is retried.
     *
     * @param timeout by default one minute, or the timeout of a check if that is longer
     * @return this builder
     */
    public Builder segmentTimeout(Duration timeout) {
      segmentTimeout = validated("segmentTimeout", timeout);
      return this;
    }

    /**
     * Sets the tenant of all calls.
     *
     * @param tenant the tenant's name, or an empty string for the default tenant
     * @return this builder
     */
    public Builder tenant(String tenant) {
      this.tenant = Objects.requireNonNull(tenant, "tenant");
      return this;
    }

    /**
     * Sets the token for the first server. A server on another machine then requires {@code https}.
     *
     * @param file a file with only the token, which is read for each request, or null for none
     * @return this builder
     */
    public Builder tokenFile(Path file) {
      tokenFile = toFile(file);
      return this;
    }

    /**
     * Sets the certificate authorities to trust for the first server.
     *
     * @param file a PEM file, which is reloaded when it changes, or null for the JVM's trust store
     * @return this builder
     */
    public Builder caFile(Path file) {
      caFile = toFile(file);
      return this;
    }

    /**
     * Adds a server to use while the earlier ones are unavailable or reject their tokens.
     *
     * @param url the server's URL
     * @param tokenFile its {@linkplain #tokenFile token file}, or null
     * @param caFile its {@linkplain #caFile CA file}, or null
     * @return this builder
     */
    public Builder fallback(String url, Path tokenFile, Path caFile) {
      Objects.requireNonNull(url, "url");
      fallbacks.add(new Endpoint.Config(url, toFile(tokenFile), toFile(caFile)));
      return this;
    }

    /**
     * Sets a handler for the errors that {@code allowed} and {@code filter} don't throw, and for
     * warnings about recorded events. Without one, each kind of error is logged at most once a
     * minute, to the {@link System.Logger} {@code io.github.consentd}.
     *
     * @param handler runs in the calling thread. A serialized client keeps it only if it is {@link
     *     Serializable}.
     * @return this builder
     */
    public Builder onError(Consumer<? super ConsentdException> handler) {
      onError = handler;
      return this;
    }

    /**
     * Sets a handler for the mismatches that {@code compare} finds.
     *
     * @param handler runs in a background thread. A serialized client keeps it only if it is {@link
     *     Serializable}.
     * @return this builder
     */
    public Builder onDifference(Consumer<? super Difference> handler) {
      onDifference = handler;
      return this;
    }

    /**
     * Creates the client. It connects on first use, so an application also starts during an outage.
     *
     * @return the client
     * @throws IllegalArgumentException if a URL or CA file is invalid, or if a token would be sent
     *     to another machine without TLS
     */
    public Consentd build() {
      var endpoints = new ArrayList<>(fallbacks);
      endpoints.add(0, new Endpoint.Config(url, tokenFile, caFile));

      var options = new Client.Options(endpoints, tenant, timeout,
          orDefault(writeTimeout, Duration.ofSeconds(5)),
          orDefault(segmentTimeout, Duration.ofMinutes(1)), onError, onDifference);
      var client = new Client(options, new Session(!fallbacks.isEmpty()));
      return new Consentd(client, new Client.Mode(false, false));
    }

    private Duration orDefault(Duration explicit, Duration standard) {
      return explicit != null ? explicit : Collections.max(List.of(standard, timeout));
    }

    private static Duration validated(String name, Duration timeout) {
      if (timeout.isNegative() || timeout.isZero() || timeout.compareTo(MAX_TIMEOUT) > 0) {
        throw new IllegalArgumentException(
            "invalid " + name + " " + timeout + ": must be positive, and at most a year");
      }
      return timeout;
    }

    private static File toFile(Path path) {
      return path == null ? null : path.toFile();
    }
  }
}
