package io.github.consentd;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.github.consentd.ResponseParser.Response;
import java.io.EOFException;
import java.io.IOException;
import java.net.ProtocolException;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;

class ResponseParserTest {
  private static final String OK = "HTTP/1.1 200 OK\r\n";
  private static final String CHUNKED = OK + "Transfer-Encoding: chunked\r\n\r\n";

  private final Random random = new Random(103);

  @Test
  void framingAndPacketSizesDoNotMatter() throws IOException {
    for (int i = 0; i < 2000; i++) {
      String body = randomBody();
      assertEquals(new Response(200, 0, body, true), parse(frame(body)));
    }
  }

  @Test
  void linesDoNotDependOnChunksOrPackets() {
    for (int i = 0; i < 2000; i++) {
      String body = randomBody() + "\n" + randomBody() + "\n";
      byte[] bytes = frame(body + "incomplete").getBytes(ISO_8859_1);
      var parser = new ResponseParser();
      var lines = new StringBuilder();
      assertThrows(ProtocolException.class, () -> {
        for (int start = 0, size; start < bytes.length; start += size) {
          size = Math.min(bytes.length - start, random.nextInt(1, 80));
          parser.feed(ByteBuffer.wrap(bytes, start, size));
          for (String line = parser.nextLine(); line != null; line = parser.nextLine()) {
            lines.append(line).append('\n');
          }
        }
      });
      assertEquals(body, lines.toString());
    }
  }

  @Test
  void sizeLimitOfAStreamAppliesToEachLine() throws IOException {
    var parser = new ResponseParser();
    parser.feed(ISO_8859_1.encode(CHUNKED));
    String line = "x".repeat(0xfffff);
    for (int i = 0; i < 5; i++) {
      parser.feed(ISO_8859_1.encode("100000\r\n" + line + "\n\r\n"));
      assertEquals(line, parser.nextLine());
    }
  }

  @Test
  void truncatedResponsesAreRejected() {
    for (int i = 0; i < 50; i++) {
      String message = frame(randomBody());
      for (int end = 0; end < message.length(); end++) {
        String truncated = message.substring(0, end);
        assertThrows(EOFException.class, () -> parse(truncated), truncated);
      }
    }
  }

  @Test
  void mutatedResponsesHaveOneResultForAllPacketSizes() {
    String syntax = "\r\n:; -0f9\0\u00ff";
    for (int i = 0; i < 5000; i++) {
      var message = new StringBuilder(frame(randomBody()));
      message.setCharAt(
          random.nextInt(message.length()), syntax.charAt(random.nextInt(syntax.length())));
      assertEquals(outcome(message.toString()), outcome(message.toString()), message.toString());
    }
  }

  @Test
  void invalidOrOversizedResponsesAreRejected() {
    for (String message : List.of(
        "HTTP/2 200\r\n\r\n",
        "HTTP/1.1 \r\n\r\n",
        OK + "Content-Length: -1\r\n\r\n",
        OK + "Content-Length: 99999999999\r\n\r\n",
        OK + "Content-Length: 1\r\nContent-Length: 2\r\n\r\nab",
        OK + "Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
        OK + "Transfer-Encoding: gzip\r\n\r\n",
        OK + "X: " + "x".repeat(ResponseParser.MAX_LINE),
        OK + "\r\n" + "x".repeat(ResponseParser.MAX_BYTES),
        "HTTP/1.1 100 Continue\r\n\r\n".repeat(ResponseParser.MAX_BYTES / 20),
        CHUNKED + "1\r\nab\r\n0\r\n\r\n",
        CHUNKED + "-1\r\n")) {
      assertThrows(ProtocolException.class, () -> parse(message),
          message.substring(0, Math.min(80, message.length())));
    }
  }

  @Test
  void connectionsThatEndAreNotKeptAlive() throws IOException {
    var closing = new Response(200, 0, "a", false);
    assertEquals(closing, parse(OK + "\r\na"));
    assertEquals(closing, parse(OK + "Connection: Close\r\nContent-Length: 1\r\n\r\na"));
    assertEquals(closing, parse("HTTP/1.0 200 OK\r\nContent-Length: 1\r\n\r\na"));
  }

  private Object outcome(String message) {
    try {
      return parse(message);
    } catch (IOException e) { // any other exception fails the test
      return e.getMessage();
    }
  }

  /** Feeds a message in packets of random sizes, and then closes the connection. */
  private Response parse(String message) throws IOException {
    var parser = new ResponseParser();
    byte[] bytes = message.getBytes(ISO_8859_1);
    for (int start = 0, size; start < bytes.length; start += size) {
      size = Math.min(bytes.length - start, random.nextInt(1, 40));
      Response response = parser.feed(ByteBuffer.wrap(bytes, start, size));
      if (response != null) {
        return response;
      }
    }
    return parser.finish();
  }

  private String frame(String body) {
    var message = new StringBuilder(random.nextBoolean() ? "" : "HTTP/1.1 100 Continue\r\n\r\n");
    if (random.nextBoolean()) {
      return message + OK + "content-LENGTH:  " + body.length() + "\r\n\r\n" + body;
    }

    message.append(CHUNKED);
    for (int start = 0, size; start < body.length(); start += size) {
      size = random.nextInt(1, body.length() - start + 1);
      message.append(Integer.toHexString(size)).append(random.nextBoolean() ? "" : ";name=value")
          .append("\r\n").append(body, start, start + size).append("\r\n");
    }
    return message + "0\r\n" + (random.nextBoolean() ? "" : "Trailer: 1\r\n") + "\r\n";
  }

  private String randomBody() {
    var body = new StringBuilder();
    random.ints(random.nextInt(60), 0, 0x80).forEach(body::appendCodePoint);
    return body.toString();
  }
}
