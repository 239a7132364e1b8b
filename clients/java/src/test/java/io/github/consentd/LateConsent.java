package io.github.consentd;

import java.time.Duration;

/** The Java driver for clients/late_test.go. */
final class LateConsent {
  private LateConsent() {}

  public static void main(String[] args) {
    try (var consentd = Consentd.builder(args[0]).writeTimeout(Duration.ofSeconds(1)).build()) {
      consentd.record(Event.of("java", Event.Kind.GRANTED).withPermissions("news")
          .withEvidence(Method.WEB_FORM, "shop", "forms/1", 0));
    } catch (ConsentdException e) {
      System.exit(3);
    }
  }
}
