package io.github.consentd;

import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;

/**
 * Makes the calls of paths_test.go with the Java client. The argument is a clientConfig. Each line
 * of the input is a driverCall, and gets a line with a driverResult.
 */
final class Driver {
  public static void main(String[] args) {
    Json config = Json.parse(args[0]);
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

    ExecutorService threads = Executors.newCachedThreadPool();
    for (var input = new Scanner(System.in); input.hasNextLine(); ) {
      Json call = Json.parse(input.nextLine());
      threads.execute(() -> System.out.println(Json.write(
          Json.object("id", call.get("id").integer(), "outcome", outcome(client, call)))));
    }
    threads.shutdown();
  }

  private static String outcome(Consentd client, Json call) {
    String subject = call.get("subject").string();
    String permission = call.get("permission").string();
    if (call.get("cancelAfter").isPresent()) {
      CompletableFuture.delayedExecutor(call.get("cancelAfter").integer(), TimeUnit.MILLISECONDS)
          .execute(Thread.currentThread()::interrupt);
    }

    try {
      return switch (call.get("action").string()) {
        case "check" -> client.check(subject, permission).reason();
        case "filter" -> String.join(",", client.filter(permission, List.of(subject)));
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
