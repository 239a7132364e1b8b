package io.github.consentd;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;

class JsonTest {
  private final Random random = new Random(103);

  @Test
  void valuesSurviveEncoding() {
    for (int i = 0; i < 3000; i++) {
      Object value = randomValue(4);
      String sent = new String(Json.write(value).getBytes(UTF_8), UTF_8);
      assertEquals(value, JsonParser.parse(sent), sent);
    }
  }

  @Test
  void truncatedDocumentsAreRejected() {
    for (int i = 0; i < 100; i++) {
      String text = Json.write(Json.object("value", randomValue(2)));
      for (int end = 0; end < text.length(); end++) {
        assertRejected(text.substring(0, end));
      }
    }
  }

  @Test
  void mutatedDocumentsParseOrAreRejected() {
    String syntax = "{}[]\",:\\u-+.eE0 t\0";
    int rejected = 0;
    for (int i = 0; i < 10_000; i++) {
      var text = new StringBuilder(Json.write(randomValue(3)));
      text.setCharAt(random.nextInt(text.length()), syntax.charAt(random.nextInt(syntax.length())));
      try {
        JsonParser.parse(text.toString());
      } catch (IllegalArgumentException e) { // any other exception fails the test
        rejected++;
      }
    }
    assertTrue(rejected > 1000, rejected + " rejected");
  }

  @Test
  void invalidDocumentsAreRejected() {
    List.of("", "01", "1.", ".5", "+1", "-", "1e", "NaN", "tru", "[1,]", "[1 2]", "{1:2}", "{} {}",
        "{\"a\":1,}", "{\"a\":null,\"\\u0061\":true}", "\"\\x\"", "\"\\u+123\"", "\"\n\"", "1\0")
        .forEach(JsonTest::assertRejected);
  }

  @Test
  void escapesAndWhitespaceAreDecoded() {
    assertEquals(List.of("\"\\/\b\f\n\r\tü", -150.0, 1e19), JsonParser.parse(
        " [\"\\\"\\\\\\/\\b\\f\\n\\r\\t\\u00FC\" ,\t-1.5E+2,10000000000000000000]\r\n"));
  }

  @Test
  void cachedNamesMatchOnlyThemselves() {
    for (String name : List.of("allowed", "allOwed", "a\\nd", "a\nd", "a\"d", "allowed")) {
      Object object = Json.object(name, true);
      assertEquals(object, JsonParser.parse(Json.write(object)));
    }
    assertEquals(Json.object("a\nd", true), JsonParser.parse("{\"a\\nd\":true}"));
    assertRejected("{\"a\nd\":true}");
    assertRejected("{\"allowed\":false,\"allowed\":true}");
  }

  @Test
  void nestingIsLimited() {
    JsonParser.parse("[".repeat(JsonParser.MAX_DEPTH) + "]".repeat(JsonParser.MAX_DEPTH));
    assertRejected("[".repeat(100_000) + "]".repeat(100_000));
    assertRejected("{\"a\":".repeat(100_000));
  }

  private static void assertRejected(String text) {
    assertThrows(IllegalArgumentException.class, () -> JsonParser.parse(text), text);
  }

  private Object randomValue(int depth) {
    return switch (random.nextInt(depth == 0 ? 5 : 7)) {
      case 0 -> null;
      case 1 -> random.nextBoolean();
      case 2 -> random.nextLong() >> random.nextInt(8, 64);
      case 3 -> random.nextGaussian() * Math.pow(10, random.nextInt(-20, 20));
      case 4 -> randomString();
      case 5 -> {
        var array = new ArrayList<Object>();
        for (int i = random.nextInt(4); i > 0; i--) {
          array.add(randomValue(depth - 1));
        }
        yield array;
      }
      default -> {
        var object = new LinkedHashMap<String, Object>();
        for (int i = random.nextInt(4); i > 0; i--) {
          object.put(randomString(), randomValue(depth - 1));
        }
        yield object;
      }
    };
  }

  /** Returns random chars, including control characters and unpaired surrogates. */
  private String randomString() {
    var text = new StringBuilder();
    for (int i = random.nextInt(8); i > 0; i--) {
      text.append((char) random.nextInt(random.nextBoolean() ? 0x80 : 0x10000));
    }
    return text.toString();
  }
}
