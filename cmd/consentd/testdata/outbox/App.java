import java.util.HashMap;
import java.util.Scanner;

public final class App {
  public static void main(String[] args) throws Exception {
    var db = Outbox.connect();
    for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
      String[] words = lines.nextLine().split(" ");
      var choices = new HashMap<String, Boolean>();
      for (int i = 1; i < words.length; i++) {
        choices.put(words[i].split("=")[0], words[i].endsWith("=true"));
      }
      if (!choices.isEmpty()) {
        Outbox.store(db, words[0], choices);
      }

      Outbox.pending(db, words[0]).forEach((name, yes) -> System.out.print(name + "=" + yes + " "));
      System.out.println();
    }
  }
}
