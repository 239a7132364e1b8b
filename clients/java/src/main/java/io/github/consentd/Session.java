package io.github.consentd;

import java.io.IOException;
import java.io.ObjectOutputStream;
import java.io.Serializable;
import java.time.Instant;
import java.util.Arrays;
import java.util.Base64;
import java.util.Map;
import java.util.function.Function;

/** Orders a client's calls: checks include its writes, and consents are dated after them. */
final class Session implements Serializable {
  private static final long serialVersionUID = 1;

  /** A revision starts with a version and an epoch, which changes when a backup is restored. */
  private static final int EPOCH_BYTES = 9;

  /** With fallbacks, reads advance the revision too, so that a failover never goes back in time. */
  private final boolean tracksReads;
  private volatile String revision = "";
  private long lastStampMillis; // the leader's time of the latest write

  private transient volatile long clockLagMillis;
  private transient volatile long writes;

  Session(boolean tracksReads) {
    this.tracksReads = tracksReads;
  }

  /** Runs a read, and passes it the value of the request's consistency field. */
  <T> T read(boolean fullyConsistent, Function<Map<String, Object>, T> send) {
    if (fullyConsistent) {
      return send.apply(Json.object("fully_consistent", true));
    }

    while (true) {
      String atLeast = revision;
      try {
        return send.apply(Json.object("at_least", atLeast));
      } catch (ConsentdException e) {
        if (!e.reason().equals("EPOCH_CHANGED") || atLeast.isEmpty()) {
          throw e;
        }
        forgetEpochOf(atLeast);
      }
    }
  }

  void sawRead(String seen) {
    if (tracksReads && !seen.isEmpty() && !seen.equals(revision)) {
      advance(seen);
    }
  }

  /** Takes the revision and the leader's time from the response to a write, if it has them. */
  synchronized void sawWrite(Json response) {
    String written = response.get("revision").string();
    if (!written.isEmpty()) {
      advance(written);
    }

    String stamp = response.get("stamp").string();
    if (!stamp.isEmpty()) {
      lastStampMillis = Math.max(lastStampMillis, Instant.parse(stamp).toEpochMilli());
      clockLagMillis = Math.max(0, lastStampMillis + 1 - System.currentTimeMillis());
    }
  }

  /** Counts a write, even a failed one, which may have been recorded too. */
  synchronized void countWrite() {
    writes++;
  }

  long writes() {
    return writes;
  }

  /** Returns the current time, which is later than this client's writes. */
  Instant now() {
    return Instant.ofEpochMilli(System.currentTimeMillis() + clockLagMillis);
  }

  private synchronized void advance(String candidate) {
    if (!isSameEpoch(candidate, revision)
        || Arrays.compareUnsigned(decode(candidate), decode(revision)) > 0) {
      revision = candidate;
    }
  }

  private synchronized void forgetEpochOf(String outdated) {
    if (isSameEpoch(outdated, revision)) {
      revision = "";
    }
  }

  private static boolean isSameEpoch(String one, String other) {
    return Arrays.equals(
        Arrays.copyOf(decode(one), EPOCH_BYTES), Arrays.copyOf(decode(other), EPOCH_BYTES));
  }

  private static byte[] decode(String revision) {
    return Base64.getUrlDecoder().decode(revision);
  }

  private synchronized void writeObject(ObjectOutputStream out) throws IOException {
    out.defaultWriteObject();
  }
}
