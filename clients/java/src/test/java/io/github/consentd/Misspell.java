package io.github.consentd;

import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;

/** The Java driver for clients/advice_test.go. */
final class Misspell {
  private Misspell() {}

  public static void main(String[] args) {
    Duration timeout = Duration.ofSeconds(30);
    var builder = Consentd.builder(args[0]).tenant(args[1]).timeout(timeout).writeTimeout(timeout);
    try (var consentd = builder.build()) {
      Runnable check = () -> consentd.check("anna", "rankin");
      Runnable withdraw = () -> consentd.withdraw("anna", "rankin");
      var choices = Map.of("rankin", false);
      var form = new Form("anna", choices, "forms/1", "settings", Method.APP, Instant.now());
      Runnable refuse = () -> consentd.recordForm(form);

      for (Runnable call : List.of(check, withdraw, check, refuse)) {
        try {
          call.run();
        } catch (ConsentdException e) {
          System.out.println(e.reason() + " " + e.getMessage());
        }
      }
    }
  }
}
