package io.github.consentd;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Arrays;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/**
 * A person's id, with the aliases and privacy signals of the current request. It is immutable, so
 * each {@code with} method returns a copy.
 */
public final class Subject {
  static final String INVALID_ID = "invalid id: it must have 1 to 256 bytes of Unicode";
  private static final int MAX_ID_BYTES = 256;

  private final String id;
  private final List<String> aliases;
  private final Map<String, Object> signals;

  private Subject(String id, List<String> aliases, Map<String, Object> signals) {
    this.id = id;
    this.aliases = aliases;
    this.signals = signals;
  }

  /**
   * Creates a subject without aliases or signals.
   *
   * @param id the person's id. If it is null or empty, checks are denied without a request.
   * @return the subject
   */
  public static Subject of(String id) {
    return new Subject(id, List.of(), Map.of());
  }

  /**
   * Sets other ids of the same person, such as a cookie id. An opt-out under any of them applies.
   *
   * @param aliases the ids. Null elements are ignored.
   * @return a copy with these aliases in place of earlier ones
   */
  public Subject withAliases(String... aliases) {
    return new Subject(id, Arrays.stream(aliases).filter(Objects::nonNull).toList(), signals);
  }

  /**
   * Sets the IAB TCF consent string.
   *
   * @param tcString the string, or null if the request has none
   * @return a copy with the string
   */
  public Subject withTcString(String tcString) {
    return with("tc_string", tcString);
  }

  /**
   * Sets the IAB GPP string.
   *
   * @param gpp the string, or null if the request has none
   * @param sectionIds the sections that apply ({@code gpp_sid}). Without any, all sections apply.
   * @return a copy with the string
   */
  public Subject withGpp(String gpp, int... sectionIds) {
    List<Integer> sections = Arrays.stream(sectionIds).boxed().toList();
    return with("gpp", gpp).with("gpp_sid", sections.isEmpty() ? null : sections);
  }

  /**
   * Sets Global Privacy Control.
   *
   * @param gpc whether the browser sent the header {@code Sec-GPC: 1}
   * @return a copy with the signal
   */
  public Subject withGpc(boolean gpc) {
    return with("gpc", gpc);
  }

  /**
   * Sets the vendors to check. {@link Answer#allowedVendors} returns the allowed ones.
   *
   * @param vendors up to 1,000 ids from the Global Vendor List
   * @return a copy with the vendors
   */
  public Subject withVendors(Collection<Integer> vendors) {
    return with("vendors", List.copyOf(vendors));
  }

  private Subject with(String signal, Object value) {
    var changed = new LinkedHashMap<>(signals);
    changed.compute(signal, (name, old) -> value); // null removes the signal
    return new Subject(id, aliases, changed);
  }

  String id() {
    return id;
  }

  boolean hasId() {
    return id != null && !id.isEmpty();
  }

  /** Returns the mutable fields of a request. */
  Map<String, Object> fields() {
    return Json.object("subject", id, "also_known_as", aliases, "signals", signals);
  }

  /** Appends the same fields as JSON, which is faster than encoding their map. */
  void writeFields(StringBuilder out) {
    Json.quote(id, out.append("\"subject\":"));
    Json.write(aliases, out.append(",\"also_known_as\":"));
    Json.write(signals, out.append(",\"signals\":"));
  }

  /** Returns whether the server has read all aliases and signals. Older servers ignore some. */
  boolean matches(Json considered) {
    int vendors = signals.get("vendors") instanceof List<?> list ? list.size() : 0;
    return considered.get("also_known_as").integer() == aliases.size()
        && considered.get("vendors").integer() == vendors
        && considered.get("tc_string").is(true) == hasString("tc_string")
        && considered.get("gpp").is(true) == hasString("gpp")
        && considered.get("gpc").is(true) == Boolean.TRUE.equals(signals.get("gpc"));
  }

  private boolean hasString(String signal) {
    return signals.get(signal) instanceof String value && !value.isEmpty();
  }

  /** Returns whether there is an id, and the server can decode all strings. */
  boolean isEncodable() {
    return isUsable(id) && aliases.stream().allMatch(Subject::isUnicode)
        && signals.values().stream().map(Object::toString).allMatch(Subject::isUnicode);
  }

  /** Returns whether an id can be sent. One that can't would fail a whole chunk. */
  static boolean isUsable(String id) {
    if (id == null || id.isEmpty() || !isUnicode(id)) {
      return false;
    }
    boolean alwaysFits = id.length() <= MAX_ID_BYTES / 3; // a char has at most 3 bytes in UTF-8
    return alwaysFits || id.getBytes(UTF_8).length <= MAX_ID_BYTES;
  }

  static boolean isUnicode(String text) {
    for (int i = 0; i < text.length(); i++) {
      if (Character.isSurrogate(text.charAt(i))) {
        return UTF_8.newEncoder().canEncode(text);
      }
    }
    return true;
  }
}
