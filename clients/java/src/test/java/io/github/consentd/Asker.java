package io.github.consentd;

import java.nio.file.Path;
import java.time.Duration;
import java.util.Collections;
import java.util.Scanner;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;

/** The Java driver for clients/network_test.go, which describes its input and output. */
final class Asker {
  private Asker() {}

  public static void main(String[] args) throws Exception {
    Consentd consentd = Consentd.builder(args[0])
        .timeout(Duration.parse("PT" + args[1] + "S"))
        .caFile(args[2].isEmpty() ? null : Path.of(args[2]))
        .tokenFile(args[3].isEmpty() ? null : Path.of(args[3]))
        .onError(error -> { })
        .build();
    Callable<Boolean> check = () -> consentd.allowed("anna", "news/email");

    for (var input = new Scanner(System.in); input.hasNext(); ) {
      int checks = input.nextInt();
      ExecutorService threads = switch (input.next()) {
        case "together" -> Executors.newFixedThreadPool(checks);
        case "virtual" -> (ExecutorService)
            Executors.class.getMethod("newVirtualThreadPerTaskExecutor").invoke(null);
        default -> Executors.newSingleThreadExecutor();
      };

      long began = System.nanoTime();
      int allowed = 0;
      for (Future<Boolean> answer : threads.invokeAll(Collections.nCopies(checks, check))) {
        allowed += answer.get() ? 1 : 0;
      }
      System.out.println(allowed + " " + (System.nanoTime() - began) / 1_000_000);
      threads.shutdown();
    }
    consentd.close();
  }
}
