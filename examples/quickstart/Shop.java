import io.github.consentd.*;
import java.time.*;
import java.util.*;

public class Shop {
  public static void main(String[] args) {
    // A service would use 50 ms, but a new JVM needs longer for its first calls.
    var consentd = Consentd.builder("http://127.0.0.1:7436").timeout(Duration.ofSeconds(5)).build();

    // The user saves their settings.
    consentd.recordForm(new Form("user-42", Map.of("recommendations/web", true, "statistics", false),
        "forms/" + UUID.randomUUID(), "settings", Method.WEB_FORM, Instant.now()));

    // On each request:
    if (consentd.allowed("user-42", "recommendations/web")) {
      System.out.println("Chosen for you");
    }

    // The settings page shows the current choices.
    var current = consentd.checkAll("user-42", List.of("recommendations/web", "statistics"));
    System.out.println("statistics: " + (current.get("statistics").allowed() ? "on" : "off"));

    // A ranking service filters its candidates.
    for (String id : consentd.filter("recommendations/web", List.of("user-41", "user-42"))) {
      System.out.println("allowed: " + id);
    }

    // The user deletes their account.
    consentd.erase("user-42");
  }
}
