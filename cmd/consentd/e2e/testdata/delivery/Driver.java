import io.github.consentd.Consentd;
import io.github.consentd.ConsentdException;
import io.github.consentd.Event;
import io.github.consentd.Method;
import io.github.consentd.StoredForm;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Scanner;

public final class Driver {
  public static void main(String[] args) {
    var client = Consentd.builder(args[0])
        .tokenFile(Path.of("token")).timeout(Duration.ofMinutes(1)).build();
    for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
      String[] words = lines.nextLine().split("\t");
      switch (words[0]) {
        case "allowed" -> client.allowed(words[1], words[2]);
        case "compare" -> client.compare(words[1], words[2], true);
        case "withdraw" -> {
          try {
            client.record(Event.of(words[1], Event.Kind.WITHDRAWN).withPermissions(words[2])
                .withEvidence(Method.APP, words[3], "forms/1", 0));
          } catch (ConsentdException e) {
            System.err.println(e.getMessage());
          }
        }
        default -> {
          var rows = new ArrayList<StoredForm>();
          for (int i = 1; i < words.length; i += 4) {
            long millis = Long.parseLong(words[i + 3]);
            rows.add(new StoredForm(Long.parseLong(words[i]), words[i + 1], words[i + 2], millis));
          }
          client.deliverForms(rows).forEach(id -> System.out.print(id + " "));
        }
      }
      System.out.println();
    }
  }
}
