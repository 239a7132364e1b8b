package io.github.consentd;

import java.time.Instant;
import java.util.ArrayList;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * A JSON value: a Map, List, String, Long, Double, Boolean or null. A missing field is null, as in
 * protobuf's JSON mapping. Accessors throw IllegalArgumentException for a value of another type.
 */
record Json(Object value) {
  static Json parse(String text) {
    return new Json(JsonParser.parse(text));
  }

  boolean isPresent() {
    return value != null;
  }

  /** Returns whether this value is exactly the expected one. The string "true" isn't true. */
  boolean is(Object expected) {
    return expected.equals(value);
  }

  Json get(String field) {
    if (value instanceof LinkedHashMap<?, ?> object) { // faster than a cast to an interface
      return new Json(object.get(field));
    }
    return value == null ? this : new Json(as(Map.class).get(field));
  }

  /** Returns this value if it is present. */
  Json required() {
    as(Object.class);
    return this;
  }

  List<Json> list() {
    List<?> values = value == null ? List.of() : as(List.class);
    var elements = new ArrayList<Json>(values.size());
    for (Object element : values) {
      elements.add(new Json(element));
    }
    return elements;
  }

  String string() {
    return value == null ? "" : as(String.class);
  }

  long integer() {
    return value == null ? 0 : as(Long.class);
  }

  /** Returns a duration such as "1.5s" in nanoseconds. */
  long nanos() {
    String text = value == null ? "0s" : string();
    if (!text.endsWith("s")) {
      throw new IllegalArgumentException("invalid duration " + text);
    }
    return (long) (Double.parseDouble(text.substring(0, text.length() - 1)) * 1e9);
  }

  /** Returns an enum value without its prefix. Values of later versions arrive as numbers. */
  String name(String prefix) {
    String name = as(Object.class).toString();
    return name.startsWith(prefix) ? name.substring(prefix.length()) : name;
  }

  private <T> T as(Class<T> type) {
    if (!type.isInstance(value)) {
      String found = value == null ? "nothing" : value.getClass().getSimpleName();
      throw new IllegalArgumentException("found " + found + ", expected " + type.getSimpleName());
    }
    return type.cast(value);
  }

  /** Returns a mutable object, from alternating names and values. */
  static Map<String, Object> object(Object... fields) {
    var object = new LinkedHashMap<String, Object>();
    for (int i = 0; i < fields.length; i += 2) {
      object.put((String) fields[i], fields[i + 1]);
    }
    return object;
  }

  /** Encodes a value. It also accepts any Collection or Number, and an Instant. */
  static String write(Object value) {
    var out = new StringBuilder(256);
    write(value, out);
    return out.toString();
  }

  /** Appends a value. */
  static void write(Object value, StringBuilder out) {
    if (value instanceof Integer number) { // tests for the interfaces below are slow for a vendor
      out.append(number.intValue());
    } else if (value instanceof String || value instanceof Instant) {
      quote(value.toString(), out);
    } else if (value instanceof Map<?, ?> object) {
      String separator = "";
      out.append('{');
      for (Map.Entry<?, ?> field : object.entrySet()) {
        quote(String.valueOf(field.getKey()), out.append(separator));
        write(field.getValue(), out.append(':'));
        separator = ",";
      }
      out.append('}');
    } else if (value instanceof Collection<?> array) {
      String separator = "";
      out.append('[');
      for (Object element : array) {
        write(element, out.append(separator));
        separator = ",";
      }
      out.append(']');
    } else if (value == null || value instanceof Boolean || value instanceof Number) {
      out.append(value);
    } else {
      throw new IllegalArgumentException("can't send a " + value.getClass().getName()
          + ": use a String, Number, Boolean, Instant, Map or Collection");
    }
  }

  /** Appends a string. */
  static void quote(String text, StringBuilder out) {
    out.append('"');
    int start = 0;
    for (int i = 0; i < text.length(); i++) {
      // UTF-8 encoding would replace an unpaired surrogate with "?", which is a different id.
      char c = text.charAt(i);
      if (c < ' ' || c == '"' || c == '\\' || Character.isSurrogate(c)) {
        out.append(text, start, i).append("\\u").append(Integer.toHexString(0x10000 | c), 1, 5);
        start = i + 1;
      }
    }
    out.append(start == 0 ? text : text.substring(start)).append('"');
  }
}
