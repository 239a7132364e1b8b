import io.grpc.Context;
import java.util.Scanner;

/** Calls the example in examples/clients/java for each line of its input, and prints one line. */
public class Calls {
  private static Check consentd;

  public static void main(String[] args) {
    for (var input = new Scanner(System.in, "UTF-8"); input.hasNextLine(); ) {
      try {
        System.out.println(call(input.nextLine().split(" ")));
      } catch (Exception error) {
        System.out.println(error.toString().replace('\n', ' '));
      }
    }
  }

  private static Object call(String[] words) throws Exception {
    return switch (words[0]) {
      case "connect" -> {
        consentd = Check.connect(words[1], null, null);
        yield "connected";
      }
      case "check" -> consentd.check(words[1], words[2], "");
      case "withdraw" -> "revision " + consentd.withdraw(words[1], words[2]);
      case "withdraw-cancelled" -> { // as in a gRPC handler after its client has disconnected
        var request = Context.current().withCancellation();
        request.cancel(null);
        yield "revision " + request.call(() -> consentd.withdraw(words[1], words[2]));
      }
      case "withdraw-interrupted" -> {
        Thread.currentThread().interrupt();
        consentd.withdraw(words[1], words[2]);
        yield "interrupted=" + Thread.interrupted();
      }
      default -> throw new IllegalArgumentException(words[0]);
    };
  }
}
