package io.github.consentd;

import io.github.consentd.Segments.Chunk;
import io.github.consentd.Segments.Rows;
import io.github.consentd.Servers.Retry;
import java.util.BitSet;
import java.util.Iterator;
import java.util.List;
import java.util.NoSuchElementException;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;

/**
 * Yields the allowed values of a source, and rechecks answers that have expired or that precede a
 * write of this client. A failure changes no position, so the next call retries the same ids.
 */
final class SegmentIterator<T> implements Iterator<T> {
  private static final int MIN_RECHECK_SIZE = 16;
  private static final long PAUSE_NANOS = TimeUnit.MILLISECONDS.toNanos(100);

  private final Segments segments;
  private final Client client;
  private final Iterator<? extends T> source;
  private final Function<? super T, String> idOf;

  private Rows<T> rows = new Rows<>(List.of(), List.of());
  private final BitSet countedUnusable = new BitSet();
  private int position; // the first row that was neither returned nor denied
  private int requestSize;
  private T upcoming; // the value that hasNext has promised

  // The answers for the rows from start to end, and what their validity depends on.
  private Chunk chunk;
  private int start;
  private int end;
  private long writes;
  private long sentAtMillis;

  SegmentIterator(
      Segments segments, Iterator<? extends T> source, Function<? super T, String> idOf) {
    this.segments = segments;
    this.client = segments.client();
    this.source = source;
    this.idOf = idOf;
  }

  @Override
  public boolean hasNext() {
    while (upcoming == null) {
      int allowed = position < end ? chunk.allowed().nextSetBit(position - start) : -1;
      if (allowed < 0) {
        position = Math.max(position, end);
        if (position == rows.ids().size() && !readRows()) {
          return false;
        }
        check();
      } else if (isValid()) {
        upcoming = rows.values().get(start + allowed);
        position = start + allowed + 1;
      } else {
        // A job that writes after each row would otherwise recheck the whole chunk each time.
        requestSize = Math.max(MIN_RECHECK_SIZE, 2 * (position - start));
        check();
      }
    }
    return true;
  }

  @Override
  public T next() {
    if (!hasNext()) {
      throw new NoSuchElementException();
    }
    T value = upcoming;
    upcoming = null;
    return value;
  }

  private boolean readRows() {
    rows = segments.read(source, idOf, Segments.CHUNK_SIZE);
    countedUnusable.clear();
    position = 0;
    end = 0;
    requestSize = Segments.CHUNK_SIZE;
    return !rows.ids().isEmpty();
  }

  /** Checks the next rows. If the answers expire in flight, it checks fewer rows. */
  private void check() {
    long deadline = Client.deadlineAfter(client.options.segmentTimeout());
    while (true) {
      int size = Math.min(requestSize, rows.ids().size() - position);
      request(size, deadline);
      if (chunk.allowed().isEmpty() || isValid()) {
        requestSize = 2 * size;
        return;
      }

      requestSize = (size + 1) / 2;
      if (size == 1) {
        try (var waiter = new Waiter(true)) {
          waiter.sleepUntil(System.nanoTime() + PAUSE_NANOS);
        }
      }
      if (System.nanoTime() - deadline >= 0) {
        var error = new ConsentdException("", "answers expire before they arrive: they are valid "
            + "for " + chunk.cacheForNanos() / 1_000_000 + " ms, or until this client writes");
        client.reporter.countUnanswered(error);
        throw error;
      }
    }
  }

  private void request(int size, long deadline) {
    long writesBefore = client.session.writes();
    chunk = segments.check(rows.ids().subList(position, position + size), Retry.JOB, deadline);
    start = position;
    end = position + size;
    writes = writesBefore;
    sentAtMillis = System.currentTimeMillis() - (System.nanoTime() - chunk.sentAt()) / 1_000_000;

    int counted = countedUnusable.cardinality();
    chunk.unusable().stream().forEach(index -> countedUnusable.set(start + index));
    client.reporter.countWithoutId(countedUnusable.cardinality() - counted);
  }

  /** Uses both clocks, because the monotonic one stops while the machine is suspended. */
  private boolean isValid() {
    long wallAge = TimeUnit.MILLISECONDS.toNanos(System.currentTimeMillis() - sentAtMillis);
    long age = Math.max(System.nanoTime() - chunk.sentAt(), wallAge);
    return age < chunk.cacheForNanos() && writes == client.session.writes();
  }
}
