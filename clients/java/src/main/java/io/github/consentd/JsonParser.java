package io.github.consentd;

import java.util.ArrayList;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** A strict parser for RFC 8259. It also rejects duplicate fields, which could hide a denial. */
final class JsonParser {
  static final int MAX_DEPTH = 32;
  private static final int MAX_LONG_DIGITS = 18;

  /** Recent field names, by length and outer characters. Races are harmless for strings. */
  private static final String[] NAMES = new String[1024];
  private static final int MAX_CACHED_NAME = 32;

  private final String text;
  private int position;

  private JsonParser(String text) {
    this.text = text;
  }

  /** Returns a value for {@link Json}, or throws IllegalArgumentException. */
  static Object parse(String text) {
    var parser = new JsonParser(text);
    Object value = parser.value(0);
    parser.skipWhitespace();
    parser.require(parser.position == text.length(), "data after the value");
    return value;
  }

  private Object value(int depth) {
    require(depth <= MAX_DEPTH, "nested too deeply");
    skipWhitespace();
    return switch (peek()) {
      case '{' -> object(depth + 1);
      case '[' -> array(depth + 1);
      case '"' -> string();
      case 't' -> literal("true", true);
      case 'f' -> literal("false", false);
      case 'n' -> literal("null", null);
      default -> number();
    };
  }

  private Map<String, Object> object(int depth) {
    var object = new LinkedHashMap<String, Object>();
    expect('{');
    if (acceptToken('}')) {
      return object;
    }

    do {
      String name = name();
      expect(':');
      int fields = object.size();
      object.put(name, value(depth));
      require(object.size() > fields, "duplicate field");
    } while (acceptToken(','));
    expect('}');
    return object;
  }

  private List<Object> array(int depth) {
    var array = new ArrayList<Object>();
    expect('[');
    if (acceptToken(']')) {
      return array;
    }

    do {
      array.add(value(depth));
    } while (acceptToken(','));
    expect(']');
    return array;
  }

  /** Returns a field name. Reusing its string saves scanning, copying and hashing it. */
  private String name() {
    skipWhitespace();
    int start = position + 1;
    int end = text.indexOf('"', start);
    int length = end - start;
    if (peek() != '"' || length < 1 || length > MAX_CACHED_NAME) {
      return string();
    }

    int slot = (31 * (31 * length + text.charAt(start)) + text.charAt(end - 1)) % NAMES.length;
    String cached = NAMES[slot];
    if (cached != null && cached.length() == length && text.startsWith(cached, start)) {
      position = end + 1;
      return cached;
    }

    String name = string();
    boolean hasEscapes = name.length() != position - 1 - start;
    if (!hasEscapes) {
      NAMES[slot] = name.intern();
    }
    return name;
  }

  private String string() {
    expect('"');
    String plain = plainText();
    if (accept('"')) { // most strings have no escapes
      return plain;
    }

    var unescaped = new StringBuilder(plain);
    while (!accept('"')) {
      require(next() == '\\', "control character in a string");
      unescaped.append(escape()).append(plainText());
    }
    return unescaped.toString();
  }

  /** Consumes the characters up to a quote, a backslash or a control character. */
  private String plainText() {
    int start = position;
    int end = start;
    for (; end < text.length(); end++) {
      char c = text.charAt(end);
      if (c < ' ' || c == '"' || c == '\\') {
        break;
      }
    }
    position = end;
    return text.substring(start, end);
  }

  private char escape() {
    if (accept('u')) {
      require(position + 4 <= text.length(), "unexpected end");
      position += 4;
      return (char) HexFormat.fromHexDigits(text, position - 4, position);
    }

    int index = "\"\\/bfnrt".indexOf(next());
    require(index >= 0, "unknown escape");
    return "\"\\/\b\f\n\r\t".charAt(index);
  }

  private Object number() {
    int start = position;
    long sign = accept('-') ? -1 : 1;
    long magnitude = accept('0') ? 0 : digits();

    int integerEnd = position;
    if (accept('.')) {
      digits();
    }
    if (accept('e') || accept('E')) {
      if (!accept('+')) {
        accept('-');
      }
      digits();
    }

    if (position == integerEnd && position - start <= MAX_LONG_DIGITS) {
      return sign * magnitude;
    }
    return Double.parseDouble(text.substring(start, position));
  }

  /** Consumes digits. Their value overflows if there are more than MAX_LONG_DIGITS. */
  private long digits() {
    long value = 0;
    int end = position;
    for (; end < text.length(); end++) {
      int digit = text.charAt(end) - '0';
      if (digit < 0 || digit > 9) {
        break;
      }
      value = 10 * value + digit;
    }

    require(end > position, "unexpected character");
    position = end;
    return value;
  }

  private Object literal(String word, Object value) {
    require(text.startsWith(word, position), "unexpected character");
    position += word.length();
    return value;
  }

  private void skipWhitespace() {
    for (char c = peek(); c == ' ' || c == '\n' || c == '\r' || c == '\t'; c = peek()) {
      position++;
    }
  }

  private void expect(char token) {
    require(acceptToken(token), "unexpected character");
  }

  private boolean acceptToken(char token) {
    if (peek() != token) {
      skipWhitespace();
    }
    return accept(token);
  }

  private boolean accept(char c) {
    if (peek() != c) {
      return false;
    }
    position++;
    return true;
  }

  /** Returns the next character, or NUL at the end. */
  private char peek() {
    return position < text.length() ? text.charAt(position) : '\0';
  }

  private char next() {
    require(position < text.length(), "unexpected end");
    return text.charAt(position++);
  }

  private void require(boolean condition, String problem) {
    if (!condition) {
      throw new IllegalArgumentException("invalid JSON at offset " + position + ": " + problem);
    }
  }
}
