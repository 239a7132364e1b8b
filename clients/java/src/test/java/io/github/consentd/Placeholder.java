package io.github.consentd;

import java.time.Duration;

/** The Java driver for clients/placeholder_test.go. */
final class Placeholder {
  private Placeholder() {}

  public static void main(String[] args) {
    try (var consentd = Consentd.builder(args[0]).writeTimeout(Duration.ofSeconds(30)).build()) {
      report(() -> consentd.withdraw("anna", "ranking"));
      report(() -> consentd.withdraw("customer-undefined", "ranking"));
      report(() -> consentd.erase("ben", "customer-null"));
    }
  }

  private static void report(Runnable call) {
    try {
      call.run();
      System.out.println("recorded");
    } catch (ConsentdException e) {
      System.out.println(e.reason() + " " + e.getMessage().contains("placeholder"));
    }
  }
}
