package io.github.consentd;

/** A response, and the time at which its request was sent, after any wait for a connection. */
record Exchange(int status, int retryAfterSeconds, String body, long sentAt) {
  Json json() {
    return Json.parse(body);
  }
}
