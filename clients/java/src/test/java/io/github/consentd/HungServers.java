package io.github.consentd;

import com.sun.management.UnixOperatingSystemMXBean;
import java.lang.management.ManagementFactory;
import java.time.Duration;
import java.util.ArrayList;
import java.util.concurrent.CountDownLatch;

/** The driver for TestJavaVirtualThreads in clients/java_test.go. It needs Java 21 to run. */
final class HungServers {
  private static final int CHECKS_PER_SERVER = 400;

  private HungServers() {}

  public static void main(String[] urls) throws Exception {
    var clients = new ArrayList<Consentd>();
    var started = new CountDownLatch(CHECKS_PER_SERVER * urls.length);
    for (String url : urls) {
      Consentd consentd = Consentd.builder(url).timeout(Duration.ofHours(1)).build();
      clients.add(consentd);
      for (int i = 0; i < CHECKS_PER_SERVER; i++) {
        startVirtualThread(() -> {
          started.countDown();
          consentd.allowed("anna", "ads");
        });
      }
    }

    started.await();
    for (Consentd consentd : clients) {
      startVirtualThread(() -> consentd.withdraw("anna", "ads")).join();
    }

    var system = (UnixOperatingSystemMXBean) ManagementFactory.getOperatingSystemMXBean();
    int threads = ManagementFactory.getThreadMXBean().getPeakThreadCount();
    System.out.println(system.getOpenFileDescriptorCount() + " " + threads);
  }

  private static Thread startVirtualThread(Runnable task) throws ReflectiveOperationException {
    return (Thread) Thread.class.getMethod("startVirtualThread", Runnable.class).invoke(null, task);
  }
}
