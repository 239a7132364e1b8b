package io.github.consentd;

import static java.util.stream.Collectors.joining;

import java.lang.reflect.Field;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;

/**
 * Makes the calls of paths_test.go with the Java client. The arguments are "stream" or "requests",
 * and a clientConfig. Each line of the input is a driverCall, and gets a line with a driverResult.
 */
final class Driver {
  public static void main(String[] args) throws ReflectiveOperationException {
    Json config = Json.parse(args[1]);
    Json tokenFile = config.get("tokenFile");
    Path token = tokenFile.isPresent() ? Path.of(tokenFile.string()) : null;
    Consentd.Builder builder = Consentd.builder(config.get("url").string())
        .tokenFile(token)
        .timeout(Duration.ofMillis(config.get("timeout").integer()))
        .writeTimeout(Duration.ofMillis(config.get("writeTimeout").integer()))
        .onError(error -> { });
    if (config.get("fallback").isPresent()) {
      builder.fallback(config.get("fallback").string(), token, null);
    }
    Consentd client = builder.build();
    if (args[0].equals("requests")) {
      disableStreams(client);
    }

    ExecutorService threads = Executors.newCachedThreadPool();
    for (var input = new Scanner(System.in); input.hasNextLine(); ) {
      Json call = Json.parse(input.nextLine());
      threads.execute(() -> System.out.println(Json.write(
          Json.object("id", call.get("id").integer(), "outcome", outcome(client, call)))));
    }
    threads.shutdown();
  }

  /** Keeps a client on single requests, as if its streams never finished opening. */
  private static void disableStreams(Consentd client) throws ReflectiveOperationException {
    Servers servers = ((Client) field(Consentd.class, "client").get(client)).servers;
    for (Object transport : (List<?>) field(Servers.class, "transports").get(servers)) {
      field(Transport.class, "isOpening").set(transport, true);
    }
  }

  private static Field field(Class<?> owner, String name) throws NoSuchFieldException {
    Field field = owner.getDeclaredField(name);
    field.setAccessible(true);
    return field;
  }

  private static Subject withSignals(String id, Json signals) {
    return Subject.of(id)
        .withTcString((String) signals.get("tc_string").value())
        .withGpp((String) signals.get("gpp").value(), integers(signals.get("gpp_sid")).toArray())
        .withGpc(signals.get("gpc").is(true))
        .withVendors(integers(signals.get("vendors")).boxed().toList());
  }

  private static IntStream integers(Json list) {
    return list.list().stream().mapToInt(number -> (int) number.integer());
  }

  private static String outcome(Consentd client, Json call) {
    String subject = call.get("subject").string();
    String permission = call.get("permission").string();
    if (call.get("cancelAfter").isPresent()) {
      CompletableFuture.delayedExecutor(call.get("cancelAfter").integer(), TimeUnit.MILLISECONDS)
          .execute(Thread.currentThread()::interrupt);
    }

    Consentd reader = call.get("fullyConsistent").is(true) ? client.fullyConsistent() : client;
    try {
      return switch (call.get("action").string()) {
        case "check" -> reader.check(subject, permission).reason();
        case "vendors" -> reader.check(withSignals(subject, call.get("signals")), permission)
            .allowedVendors().stream().sorted().map(String::valueOf).collect(joining(","));
        case "filter" -> String.join(",", reader.filter(permission, List.of(subject)));
        default -> {
          client.withdraw(subject, permission);
          yield "done";
        }
      };
    } catch (ConsentdException e) {
      return Thread.interrupted() ? "canceled" : "error " + e.reason();
    }
  }
}
