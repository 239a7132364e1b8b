import io.grpc.*;
import io.grpc.stub.MetadataUtils;
import java.time.Duration;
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
    String first = words.length > 1 && !words[1].equals("null") ? words[1] : null;
    return switch (words[0]) {
      case "connect" -> {
        consentd = Check.connect(first, null, null);
        yield "connected";
      }
      case "wrap" -> { // an intercepted channel is no ManagedChannel
        var own = Grpc.newChannelBuilder(first, InsecureChannelCredentials.create()).build();
        var channel = ClientInterceptors.intercept(own,
            MetadataUtils.newAttachHeadersInterceptor(new Metadata()));
        new Check(own).close();
        consentd = new Check(channel);
        yield consentd.channel() == channel;
      }
      case "check" -> consentd.check(first, words[2], "");
      case "allowed" -> words.length == 3 ? consentd.allowed(first, words[2])
          : consentd.allowed(first, words[2], Duration.parse("PT" + words[3]));
      case "withdraw" -> "revision " + consentd.withdraw(first, words[2]);
      case "unanswered" -> consentd.unanswered();
      default -> throw new IllegalArgumentException(words[0]);
    };
  }
}
