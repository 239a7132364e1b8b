import io.github.consentd.ConsentdException;
import io.github.consentd.StoredForm;
import java.util.HashMap;
import java.util.Map;
import java.util.Scanner;

public final class App {
  public static void main(String[] args) throws Exception {
    var db = Outbox.connect();
    for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
      String[] words = lines.nextLine().split(" ");
      var choices = new HashMap<String, Boolean>();
      for (int i = 3; i < words.length; i++) {
        String[] pair = words[i].split("=");
        choices.put(pair[0], Map.of("true", true, "false", false).get(pair[1]));
      }
      if (!choices.isEmpty()) {
        try {
          var options = new StoredForm.Options(Integer.parseInt(words[1]), words[2]);
          Outbox.store(db, words[0], choices, options);
        } catch (ConsentdException e) {
          System.out.print("rejected ");
        }
      }

      Outbox.pending(db, words[0]).forEach((name, yes) -> System.out.print(name + "=" + yes + " "));
      System.out.println();
    }
  }
}
