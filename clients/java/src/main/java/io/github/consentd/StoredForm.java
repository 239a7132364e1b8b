package io.github.consentd;

import java.time.Instant;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.TreeMap;
import java.util.regex.Pattern;

/**
 * A row of an outbox, for {@link Consentd#deliverForms}. See docs/events.md.
 *
 * @param id the row's id. The proof's reference is {@code forms/ID}.
 * @param subject the person's id
 * @param text the result of {@link #encode}
 * @param millis the time of the submission, in Unix milliseconds
 */
public record StoredForm(long id, String subject, String text, long millis) {
  private static final Pattern PERMISSION =
      Pattern.compile("[a-z0-9_.-]{1,64}(/[a-z0-9_.-]{1,64})?");

  /**
   * Describes the page that a form was submitted from.
   *
   * @param noticeVersion the version of the notice that the page showed, or 0
   * @param token a random string that identifies one rendering of the page, or ""
   * @param source where the form was shown
   * @param method how the person answered
   */
  public record Options(int noticeVersion, String token, String source, Method method) {
    /**
     * Describes a web form with the source {@code settings}.
     *
     * @param noticeVersion the version of the notice that the page showed, or 0
     * @param token a random string that identifies one rendering of the page, or ""
     */
    public Options(int noticeVersion, String token) {
      this(noticeVersion, token, "settings", Method.WEB_FORM);
    }
  }

  private record Content(Map<String, Boolean> choices, Options options) {}

  /**
   * Validates and encodes a form. A yes that an earlier form has under the same token is left out,
   * so that a resent form can't undo a later opt-out.
   *
   * @param subject the person's id
   * @param choices true (yes) or false (no) for each permission on the form
   * @param options the page
   * @param earlier the person's stored forms, delivered or not
   * @return the text to store
   * @throws ConsentdException if the form is invalid
   */
  public static String encode(
      String subject, Map<String, Boolean> choices, Options options, List<StoredForm> earlier) {
    Map<String, Boolean> kept = copyChoices(choices);
    validate(subject, kept, options);

    for (StoredForm row : earlier) {
      Content old;
      try {
        old = row.decode();
      } catch (ConsentdException e) { // an unreadable row must not prevent an opt-out
        continue;
      }
      if (!options.token.isEmpty() && options.token.equals(old.options.token)) {
        kept.entrySet().removeIf(one -> one.getValue() && old.choices.entrySet().contains(one));
      }
    }

    return Json.write(Json.object("choices", kept, "source", options.source,
        "method", options.method.name().toLowerCase(Locale.ROOT),
        "notice_version", options.noticeVersion, "token", options.token));
  }

  /**
   * Returns the choices that a settings page shows instead of consentd's.
   *
   * @param forms a person's undelivered forms, oldest first
   * @return the last choice for each permission
   * @throws ConsentdException if a form is unreadable
   */
  public static Map<String, Boolean> pendingChoices(List<StoredForm> forms) {
    var choices = new TreeMap<String, Boolean>();
    forms.forEach(row -> choices.putAll(row.decode().choices));
    return choices;
  }

  Form toForm() {
    Content content = decode();
    Options options = content.options;
    return new Form(subject, content.choices, "forms/" + id, options.source, options.method,
        Instant.ofEpochMilli(millis)).withNoticeVersion(options.noticeVersion);
  }

  private Content decode() {
    String unreadable = "invalid stored form: must be a text from encode, with Unix milliseconds";
    require(text != null && millis > 0, unreadable);

    // The example outbox of 0.7.0 stored bare choices, such as "ads=true stats=false".
    if (!text.startsWith("{")) {
      var choices = new TreeMap<String, Boolean>();
      for (String choice : text.isEmpty() ? new String[0] : text.split(" ")) {
        require(choice.matches(".*=(true|false)"), unreadable);
        choices.put(choice.substring(0, choice.lastIndexOf('=')), choice.endsWith("=true"));
      }
      return new Content(choices, new Options(0, ""));
    }

    try {
      Json form = Json.parse(text);
      return new Content(copyChoices(form.get("choices").value()), new Options(
          Math.toIntExact(form.get("notice_version").integer()), form.get("token").string(),
          form.get("source").string(),
          Method.valueOf(form.get("method").string().toUpperCase(Locale.ROOT))));
    } catch (IllegalArgumentException | ArithmeticException e) {
      throw new ConsentdException("INVALID_ARGUMENT", unreadable, e);
    }
  }

  private static Map<String, Boolean> copyChoices(Object choices) {
    require(choices instanceof Map, "missing choices: map each permission to true or false");
    var copy = new TreeMap<String, Boolean>();
    ((Map<?, ?>) choices).forEach((name, yes) -> {
      require(name instanceof String && yes instanceof Boolean,
          "invalid choice " + name + "=" + yes + ": map each permission to true or false");

      // A no applies in any letter case, as at the server, and beats a yes.
      String permission = (Boolean) yes ? (String) name : ((String) name).toLowerCase(Locale.ROOT);
      copy.merge(permission, (Boolean) yes, Boolean::logicalAnd);
    });
    return copy;
  }

  private static void validate(String subject, Map<String, Boolean> choices, Options options) {
    require(Subject.isUsable(subject), Subject.INVALID_ID);
    for (String name : choices.keySet()) {
      require(name != null && PERMISSION.matcher(name).matches(),
          "invalid permission " + name + ": must be a lowercase name, such as newsletter/email");
    }

    // Sources and tokens have the same limits as ids.
    require(Subject.isUsable(options.source), "invalid source: must be 1 to 256 bytes of UTF-8");
    require("".equals(options.token) || Subject.isUsable(options.token),
        "invalid token: must be 0 to 256 bytes of UTF-8");
    require(options.method != null, "missing method: pass one, such as Method.WEB_FORM");
    require(options.noticeVersion >= 0,
        "invalid noticeVersion " + options.noticeVersion + ": must be 0 or greater");
  }

  private static void require(boolean isValid, String message) {
    if (!isValid) {
      throw new ConsentdException("INVALID_ARGUMENT", message);
    }
  }
}
