package io.github.consentd;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.Closeable;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;

/** A listener whose connections a test serves step by step, while other threads call the client. */
final class FakeServer implements Closeable {
  static final String ALLOW = """
      {"results": [{"permission": "ads", "answer": \
      {"allowed": true, "decision": "DECISION_ALLOW", "reason": 1}}]}""";
  static final String DENY = ALLOW.replace("true", "false").replace("ALLOW", "DENY");
  static final String WRITTEN = """
      {"revision": "AQAAAAAAAAABAAAAAAAAAAI", "effects": ["EFFECT_APPLIED"]}""";
  static final String STALE = """
      {"code": 14, "message": "stale", "details": [{"reason": "STALE", "metadata": {}}]}""";

  private static final int TIMEOUT_MILLIS = 60_000;

  private final ServerSocket listener;
  private final List<Socket> sockets = new CopyOnWriteArrayList<>();

  FakeServer() throws IOException {
    listener = new ServerSocket(0, 999, InetAddress.getByName("127.0.0.1"));
    listener.setSoTimeout(TIMEOUT_MILLIS);
  }

  static <T> Future<T> async(Callable<T> call) {
    var task = new FutureTask<>(call);
    var thread = new Thread(task);
    thread.setDaemon(true);
    thread.start();
    return task;
  }

  String url() {
    return "http://127.0.0.1:" + listener.getLocalPort();
  }

  Consentd.Builder builder() {
    return Consentd.builder(url()).timeout(Duration.ofMinutes(10)).onError(error -> { });
  }

  Peer accept() throws IOException {
    Socket socket = listener.accept();
    sockets.add(socket);
    socket.setSoTimeout(TIMEOUT_MILLIS);
    socket.setTcpNoDelay(true);
    var in = new BufferedReader(new InputStreamReader(socket.getInputStream(), UTF_8));
    return new Peer(socket, in);
  }

  /** Accepts the connections in the backlog, up to a marker connection, and counts them. */
  int acceptWaiting() throws IOException {
    try (var marker = new Socket(listener.getInetAddress(), listener.getLocalPort())) {
      int count = 0;
      while (accept().socket().getPort() != marker.getLocalPort()) {
        count++;
      }
      return count;
    }
  }

  @Override
  public void close() throws IOException {
    listener.close();
    for (Socket socket : sockets) {
      socket.close();
    }
  }

  /** Reads the head of a request, and its body if it has a Content-Length. */
  static String read(BufferedReader in) throws IOException {
    var request = new StringBuilder();
    int length = 0;
    for (String line = in.readLine(); !line.isEmpty(); line = in.readLine()) {
      request.append(line).append('\n');
      if (line.startsWith("Content-Length: ")) {
        length = Integer.parseInt(line.split(" ")[1]);
      }
    }
    for (int i = 0; i < length; i++) {
      request.append((char) in.read());
    }
    return request.toString();
  }

  /** The server's end of a connection. */
  record Peer(Socket socket, BufferedReader in) {
    Peer serve(int status, String body) throws IOException {
      read(in);
      return respond(status, body);
    }

    Peer respond(int status, String body) throws IOException {
      return write(
          "HTTP/1.1 " + status + " \r\nContent-Length: " + body.length() + "\r\n\r\n" + body);
    }

    Peer write(String text) throws IOException {
      socket.getOutputStream().write(text.getBytes(UTF_8));
      return this;
    }

    /** Waits until the client closes the connection or sends something. */
    boolean isClosed() throws IOException {
      return in.read() < 0;
    }
  }
}
