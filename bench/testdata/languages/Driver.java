import static java.nio.charset.StandardCharsets.US_ASCII;

import io.github.consentd.Answer;
import io.github.consentd.Consentd;
import io.github.consentd.Subject;
import java.io.*;
import java.net.Socket;
import java.net.URI;
import java.nio.file.*;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.regex.Pattern;
import javax.net.SocketFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/** Makes the calls of languages_test.go, which describes the arguments and the protocol. */
public class Driver {
  private interface Call {
    int countAllowed(List<String> ids) throws IOException;
  }

  /** A line of a bid file. */
  private record Bid(String alias, String tcString, int allowedBidders) {}

  public static void main(String[] args) throws Exception {
    List<String> ids = Files.readAllLines(Path.of(args[0]));
    var calls = new HashMap<String, Call>();
    ExecutorService threads = Executors.newCachedThreadPool();

    var input = new BufferedReader(new InputStreamReader(System.in, US_ASCII));
    for (String turn = input.readLine(); turn != null; turn = input.readLine()) {
      String key = text(turn, "way") + text(turn, "url");
      if (!calls.containsKey(key)) {
        calls.put(key, connect(turn, ids, args[1], Path.of(args[2])));
      }
      System.out.println(
          measure(threads, number(turn, "callers"), calls.get(key), lists(turn, ids)));
    }
    threads.shutdown();
  }

  private static Call connect(String turn, List<String> allIds, String permission, Path ca)
      throws IOException, GeneralSecurityException {
    String way = text(turn, "way");
    String url = text(turn, "url");
    if (url.startsWith("redis")) {
      SocketFactory sockets = url.startsWith("rediss:") ? trusting(ca) : SocketFactory.getDefault();
      return redisPool(URI.create(url), sockets);
    }
    if (way.equals("bid")) {
      Consentd consentd =
          Consentd.builder(url).caFile(ca).tokenFile(Path.of(text(turn, "token_file"))).build();
      return bidCall(consentd, permission, allIds, Path.of(text(turn, "bid_file")));
    }

    Consentd consentd = Consentd.builder(url).build();
    if (way.equals("filter")) {
      return ids -> consentd.filter(permission, ids).size();
    }
    if (way.equals("single")) {
      // StreamLines.accepts keeps a character with surrogates off the stream.
      String alias = "single-" + Character.toString(0x1F600);
      return ids -> consentd.allowed(Subject.of(ids.get(0)).withAliases(alias), permission) ? 1 : 0;
    }
    return ids -> consentd.allowed(ids.get(0), permission) ? 1 : 0;
  }

  /** Returns a call that checks a bid request, and verifies the number of allowed bidders. */
  private static Call bidCall(Consentd consentd, String permission, List<String> allIds, Path file)
      throws IOException {
    List<String> lines = Files.readAllLines(file);
    List<Integer> bidders =
        List.copyOf(Arrays.stream(lines.get(0).split(" ")).map(Integer::valueOf).toList());
    var bids = new HashMap<String, Bid>();
    for (int i = 0; i < allIds.size(); i++) {
      String[] fields = lines.get(1 + i).split(" ");
      bids.put(allIds.get(i), new Bid(fields[0], fields[1], Integer.parseInt(fields[2])));
    }

    return ids -> {
      Bid bid = bids.get(ids.get(0));
      Subject visitor = Subject.of(ids.get(0))
          .withAliases(bid.alias()).withTcString(bid.tcString()).withVendors(bidders);
      Answer answer = consentd.check(visitor, permission);
      if (answer.allowedVendors().size() != bid.allowedBidders()) {
        throw new IOException("wrong bidders: " + answer.allowedVendors());
      }
      return answer.allowed() ? 1 : 0;
    };
  }

  /** Returns the ids for each call of a benchmark turn. */
  private static List<List<String>> lists(String turn, List<String> ids) {
    int length = Math.max(1, number(turn, "length"));
    int newEvery = number(turn, "new_every");
    var lists = new ArrayList<List<String>>();
    for (String position : field(turn, "\\[(.*)]").split(",")) {
      int at = Integer.parseInt(position);
      var list = new ArrayList<>(ids.subList(at, at + length));
      for (int i = 0; newEvery > 0 && i < length; i += newEvery) {
        list.set(i, UUID.randomUUID().toString());
      }
      lists.add(list);
    }
    return lists;
  }

  private static String measure(
      ExecutorService threads, int callers, Call call, List<List<String>> lists) throws Exception {
    var next = new AtomicInteger();
    var nanoseconds = new long[lists.size()];
    Callable<Integer> caller = () -> {
      int allowed = 0;
      for (int i = next.getAndIncrement(); i < lists.size(); i = next.getAndIncrement()) {
        long began = System.nanoTime();
        allowed += call.countAllowed(lists.get(i));
        nanoseconds[i] = System.nanoTime() - began;
      }
      return allowed;
    };

    long began = System.nanoTime();
    int allowed = 0;
    for (Future<Integer> task : threads.invokeAll(Collections.nCopies(callers, caller))) {
      allowed += task.get();
    }
    long elapsed = System.nanoTime() - began;
    return "{\"allowed\":" + allowed + ",\"elapsed\":" + elapsed
        + ",\"nanoseconds\":" + Arrays.toString(nanoseconds) + "}";
  }

  private static SocketFactory trusting(Path ca) throws IOException, GeneralSecurityException {
    KeyStore roots = KeyStore.getInstance(KeyStore.getDefaultType());
    roots.load(null, null);
    try (InputStream pem = Files.newInputStream(ca)) {
      roots.setCertificateEntry(
          "ca", CertificateFactory.getInstance("X.509").generateCertificate(pem));
    }

    var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    trust.init(roots);
    SSLContext tls = SSLContext.getInstance("TLS");
    tls.init(null, trust.getTrustManagers(), null);
    return tls.getSocketFactory();
  }

  /** Returns a minimal Redis client, whose connection pool is lock-free and never blocks. */
  private static Call redisPool(URI url, SocketFactory sockets) {
    var idle = new ConcurrentLinkedDeque<RedisConnection>();
    return ids -> {
      RedisConnection pooled = idle.pollFirst();
      RedisConnection connection = pooled == null ? new RedisConnection(url, sockets) : pooled;
      int allowed = connection.countAllowed(ids);
      idle.addFirst(connection);
      return allowed;
    };
  }

  /** A buffered, blocking socket with a timeout, as in Jedis. */
  private static final class RedisConnection {
    private final Socket socket;
    private final BufferedReader responses;
    private final StringBuilder request = new StringBuilder();

    RedisConnection(URI url, SocketFactory sockets) throws IOException {
      socket = sockets.createSocket(url.getHost(), url.getPort());
      socket.setTcpNoDelay(true);
      socket.setSoTimeout(5000);
      responses = new BufferedReader(new InputStreamReader(socket.getInputStream(), US_ASCII));
    }

    int countAllowed(List<String> ids) throws IOException {
      boolean isList = ids.size() > 1;
      request.setLength(0);
      request.append('*').append(1 + ids.size()).append("\r\n");
      append(isList ? "MGET" : "GET");
      ids.forEach(this::append);
      socket.getOutputStream().write(request.toString().getBytes(US_ASCII));

      if (isList) {
        responses.readLine(); // the length of the array
      }
      int allowed = 0;
      for (int i = 0; i < ids.size(); i++) {
        boolean exists = !responses.readLine().equals("$-1");
        allowed += exists && responses.readLine().equals("1") ? 1 : 0;
      }
      return allowed;
    }

    private void append(String argument) {
      request.append('$').append(argument.length()).append("\r\n").append(argument).append("\r\n");
    }
  }

  private static String text(String json, String key) {
    return field(json, "\"" + key + "\":\"(.*?)\"");
  }

  private static int number(String json, String key) {
    return Integer.parseInt(field(json, "\"" + key + "\":(\\d+)"));
  }

  private static String field(String json, String pattern) {
    return Pattern.compile(pattern).matcher(json).results().findFirst().orElseThrow().group(1);
  }
}
