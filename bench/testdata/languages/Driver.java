import static java.nio.charset.StandardCharsets.US_ASCII;

import io.github.consentd.Consentd;
import java.io.*;
import java.net.Socket;
import java.net.URI;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.regex.Pattern;

/** Makes the calls of languages_test.go, which describes the arguments and the protocol. */
public class Driver {
  private interface Call {
    boolean isAllowed(String id) throws IOException;
  }

  public static void main(String[] args) throws Exception {
    List<String> ids = Files.readAllLines(Path.of(args[0]));
    var clients = new HashMap<String, Consentd>();
    var redisConnections = new ArrayList<Call>();
    ExecutorService threads = Executors.newCachedThreadPool();

    var input = new BufferedReader(new InputStreamReader(System.in, US_ASCII));
    for (String turn = input.readLine(); turn != null; turn = input.readLine()) {
      String url = field(turn, "\"url\":\"(.*?)\"");
      int callers = Integer.parseInt(field(turn, "\"callers\":(\\d+)"));
      List<String> subjects = Arrays.stream(field(turn, "\\[(.*)]").split(","))
          .map(position -> ids.get(Integer.parseInt(position))).toList();

      if (url.startsWith("redis:")) {
        while (redisConnections.size() < callers) {
          redisConnections.add(connectToRedis(URI.create(url)));
        }
        System.out.println(measure(threads, redisConnections, subjects));
      } else {
        Consentd consentd = clients.computeIfAbsent(url, key -> Consentd.builder(key).build());
        Call check = id -> consentd.allowed(id, args[1]);
        System.out.println(measure(threads, Collections.nCopies(callers, check), subjects));
      }
    }
    threads.shutdown();
  }

  private static String measure(ExecutorService threads, List<Call> callers, List<String> subjects)
      throws Exception {
    var next = new AtomicInteger();
    var nanoseconds = new long[subjects.size()];
    List<Callable<Integer>> tasks = callers.stream().<Callable<Integer>>map(call -> () -> {
      int allowed = 0;
      for (int i = next.getAndIncrement(); i < subjects.size(); i = next.getAndIncrement()) {
        long began = System.nanoTime();
        allowed += call.isAllowed(subjects.get(i)) ? 1 : 0;
        nanoseconds[i] = System.nanoTime() - began;
      }
      return allowed;
    }).toList();

    long began = System.nanoTime();
    int allowed = 0;
    for (Future<Integer> task : threads.invokeAll(tasks)) {
      allowed += task.get();
    }
    long elapsed = System.nanoTime() - began;
    return "{\"allowed\":" + allowed + ",\"elapsed\":" + elapsed
        + ",\"nanoseconds\":" + Arrays.toString(nanoseconds) + "}";
  }

  /** Debian has no Redis client for Java. A bare socket is a lower bound for a blocking one. */
  private static Call connectToRedis(URI url) throws IOException {
    var socket = new Socket(url.getHost(), url.getPort());
    socket.setTcpNoDelay(true);
    return id -> {
      String get = "*2\r\n$3\r\nGET\r\n$" + id.length() + "\r\n" + id + "\r\n";
      socket.getOutputStream().write(get.getBytes(US_ASCII));
      return socket.getInputStream().readNBytes("$1\r\n1\r\n".length())[4] == '1';
    };
  }

  private static String field(String json, String pattern) {
    return Pattern.compile(pattern).matcher(json).results().findFirst().orElseThrow().group(1);
  }
}
