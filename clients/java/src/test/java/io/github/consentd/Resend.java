package io.github.consentd;

import java.time.Duration;
import java.time.Instant;
import java.util.Map;

/** The Java driver for clients/retracted_test.go. */
final class Resend {
  private Resend() {}

  public static void main(String[] args) {
    try (var consentd = Consentd.builder(args[0]).writeTimeout(Duration.ofSeconds(30)).build()) {
      consentd.recordForm(new Form("anna", Map.of("ranking", false), "forms/1", args[1],
          Method.WEB_FORM, Instant.parse("2026-01-10T09:00:00Z")));
      consentd.eraseAt(Instant.parse(args[2]), "ben");
    }
  }
}
