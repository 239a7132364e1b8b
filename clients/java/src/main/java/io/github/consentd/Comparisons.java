package io.github.consentd;

import io.github.consentd.Servers.Retry;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;

/** Shadow mode: a background thread sends the application's decisions to /v1/comparisons. */
final class Comparisons {
  private static final int MAX_QUEUED = 10_000;
  private static final int BATCH_SIZE = 256;
  private static final Duration TIMEOUT = Duration.ofSeconds(1);

  private record Decision(Subject subject, String permission, boolean own, boolean similarGoods) {
    Map<String, Object> fields() {
      Map<String, Object> fields = subject.fields();
      fields.put("permission", permission);
      fields.put("decision", own ? "DECISION_ALLOW" : "DECISION_DENY");
      fields.put("similar_goods", similarGoods);
      return fields;
    }
  }

  private final Client.Options options;
  private final Session session;
  private final Servers servers;
  private final Reporter reporter;

  private final BlockingQueue<Decision> queue = new LinkedBlockingQueue<>(MAX_QUEUED);
  private final AtomicBoolean isScheduled = new AtomicBoolean();
  private final AtomicLong unanswered = new AtomicLong(); // the next request reports them

  /** The thread isn't a daemon, so the JVM sends the queue before it exits. It ends when idle. */
  private final ThreadPoolExecutor sender = new ThreadPoolExecutor(
      0, 1, 200, TimeUnit.MILLISECONDS, new LinkedBlockingQueue<>(), task -> {
        var thread = new Thread(task, "consentd-compare");
        thread.setDaemon(false);
        return thread;
      });

  Comparisons(Client.Options options, Session session, Servers servers, Reporter reporter) {
    this.options = options;
    this.session = session;
    this.servers = servers;
    this.reporter = reporter;
  }

  void add(Subject subject, String permission, boolean own, boolean similarGoods) {
    // The server would reject the whole batch for one string that isn't Unicode.
    if (subject == null || !subject.isEncodable() || !Subject.isUsable(permission)) {
      fail(1, new ConsentdException("INVALID_ARGUMENT", "invalid id or permission"));
    } else if (!queue.offer(new Decision(subject, permission, own, similarGoods))) {
      fail(1, new ConsentdException("", "the queue is full"));
    } else if (!isScheduled.getAndSet(true)) {
      sender.execute(this::sendQueue);
    }
  }

  /** Waits until the queue is sent, but not for a handler that hangs. */
  void flush() {
    if (sender.getPoolSize() == 0 && queue.isEmpty()) {
      return;
    }

    try {
      sender.submit(this::sendQueue).get(2, TimeUnit.SECONDS);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    } catch (ExecutionException | TimeoutException e) {
      reporter.log("flush", "closed before all comparisons were sent: " + e);
    }
  }

  private void sendQueue() {
    isScheduled.set(false);
    var batch = new ArrayList<Decision>();
    while (queue.drainTo(batch, BATCH_SIZE) > 0) {
      long earlier = unanswered.getAndSet(0);
      try {
        send(batch, earlier).forEach(found -> reporter.deliver(options.onDifference(), found));
      } catch (ConsentdException e) {
        // During an outage, each remaining batch would delay the JVM's exit by its timeout.
        if (e.isRetryable() || e.reason().isEmpty()) {
          queue.drainTo(batch);
        }
        fail(earlier + batch.size(), e);
      }
      batch.clear();
    }
  }

  private List<Difference> send(List<Decision> batch, long earlier) {
    long deadline = Client.deadlineAfter(TIMEOUT);
    Map<String, Object> request = Json.object("tenant", options.tenant(), "unanswered", earlier,
        "decisions", batch.stream().map(Decision::fields).toList());

    return session.read(false, consistency -> {
      request.put("consistency", consistency);
      return servers.call("/v1/comparisons", Json.write(request), Retry.CHECK, deadline,
          response -> differences(response.json(), batch));
    });
  }

  private List<Difference> differences(Json response, List<Decision> batch) {
    var differences = new ArrayList<Difference>();
    for (Json found : response.get("differences").required().list()) {
      long index = found.get("index").integer();
      if (index < 0 || index >= batch.size()) {
        throw new IllegalArgumentException("index " + index + " is outside the batch");
      }

      Decision own = batch.get((int) index);
      if (found.get("status").isPresent()) {
        fail(0, ConsentdException.of(found.get("status"))); // the server has counted it
      } else {
        String reason = found.get("reason").name("REASON_");
        differences.add(new Difference(own.subject().id(), own.permission(), own.own(), reason));
      }
    }
    return differences;
  }

  private void fail(long count, ConsentdException error) {
    unanswered.addAndGet(count);
    reporter.log("compare " + error.reason(), "comparison failed: " + error.getMessage());
  }
}
