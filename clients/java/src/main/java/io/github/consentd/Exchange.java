package io.github.consentd;

/**
 * A response, and the time at which its request was sent, after any wait for a connection. A single
 * request yields a body, and a check stream yields a parsed value. The other field is null.
 */
record Exchange(int status, int retryAfterSeconds, String body, Json parsed, long sentAt) {
  Json json() {
    return parsed == null ? Json.parse(body) : parsed;
  }
}
