package io.github.consentd;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.CopyOnWriteArrayList;

/** Runs clients/cases.json for TestClients, and prints the result of each call. */
final class Cases {
  private static final String PERMISSION = "news/email";

  /** Thrown for a case that can't be expressed in Java. */
  private static final class Skip extends RuntimeException {
    private static final long serialVersionUID = 1;

    Skip(String reason) {
      super(reason);
    }
  }

  private final Json test;
  private final Json question;
  private final List<ConsentdException> reported = new CopyOnWriteArrayList<>();
  private final List<Difference> differences = new CopyOnWriteArrayList<>();

  private Cases(Json test) {
    this.test = test;
    this.question = test.get("question");
  }

  public static void main(String[] args) throws Exception {
    var results = new LinkedHashMap<String, String>();
    List<Json> tests = Json.parse(Files.readString(Path.of(args[0]))).list();
    for (int number = 0; number < tests.size(); number++) {
      Json test = tests.get(number);
      List<String> methods = test.get("call").isPresent()
          ? List.of(test.get("call").string()) : List.of("allowed", "check", "check_all");
      for (String method : methods) {
        String path = "/" + number + "/" + method;
        String url = args[test.get("tls").is(true) ? 2 : 1] + path;
        results.put(path, new Cases(test).run(method, url));
      }
    }
    System.out.println(Json.write(results));
  }

  private String run(String method, String url) throws InterruptedException {
    var result = new StringBuilder();
    try (Consentd consentd = connect(url)) {
      if (test.get("withdraw_first").is(true)) {
        consentd.withdraw("anna", PERMISSION);
      }
      for (int i = 1; i < test.get("times").integer(); i++) {
        call(consentd, method);
        pause();
      }
      result.append(call(consentd, method));
    } catch (Skip e) {
      return "skipped: " + e.getMessage();
    } catch (FormException e) {
      return ("error " + e.reason()).strip() + (e.optOutsRecorded() ? ", opt-outs recorded" : "")
          + (e.mustRetry() ? ", must retry" : "");
    } catch (ConsentdException e) {
      return ("error " + e.reason()).strip();
    } catch (IllegalArgumentException e) {
      return "refused";
    }

    for (Difference d : differences) {
      result.append(", " + d.subject() + " " + d.permission() + " " + d.own() + " " + d.reason());
    }
    return result + (reported.isEmpty() || method.equals("unanswered") ? "" : ", reported");
  }

  private Consentd connect(String serverUrl) {
    if (test.get("fork").is(true)) {
      throw new Skip("the JVM can't fork");
    }
    requireNames(test.get("options"));
    requireNames(question,
        "also_known_as", "signals", "similar_goods", "fully_consistent", "timeout");

    String url = serverUrl.replace("127.0.0.1", string(test.get("host"), "127.0.0.1"));
    Path token = test.get("token").is(true) ? Path.of("token") : null;
    Path ca = test.get("ca").is(true) ? Path.of("ca.pem") : null;
    var builder = Consentd.builder(url).tokenFile(token).caFile(ca)
        .onError(reported::add).onDifference(differences::add);
    if (test.get("timeout").isPresent()) {
      builder.timeout(seconds(test.get("timeout")));
    }
    if (question.get("timeout").isPresent()) {
      builder.segmentTimeout(seconds(question.get("timeout")));
    }
    if (test.get("fallback").isPresent()) {
      builder.fallback(url + "-fallback", token, ca);
    }

    Consentd consentd = builder.build();
    consentd = question.get("similar_goods").is(true) ? consentd.forSimilarGoods() : consentd;
    return question.get("fully_consistent").is(true) ? consentd.fullyConsistent() : consentd;
  }

  private String call(Consentd consentd, String method) throws InterruptedException {
    switch (method) {
      case "allowed":
        return decision(consentd.allowed(subject(), PERMISSION));
      case "check":
        Answer answer = consentd.check(subject(), PERMISSION);
        var words = new ArrayList<>(new TreeSet<>(answer.ignoredSignals()));
        words.add(0, decision(answer.allowed()) + " " + answer.reason());
        return String.join(", ignored ", words);
      case "allowed_vendors":
        return Json.write(new TreeSet<>(consentd.check(subject(), PERMISSION).allowedVendors()));
      case "check_all":
        Map<String, Answer> answers = consentd.checkAll(subject(), List.of(PERMISSION));
        return decision(answers.get(PERMISSION).allowed());
      case "segment":
        return audience(consentd, consentd.segment(PERMISSION, subjects()));
      case "filter":
        return audience(consentd, consentd.filter(PERMISSION, subjects()));
      case "compare":
        consentd.compare(subject(), PERMISSION, true);
        return "compared";
      case "unanswered":
        try {
          call(consentd, string(test.get("of"), "allowed"));
        } catch (ConsentdException e) {
          // Ignore the error: this case tests only the unanswered count.
        }
        return Long.toString(consentd.unanswered());
      default:
        write(consentd, method);
        return "recorded";
    }
  }

  private void write(Consentd consentd, String method) {
    switch (method) {
      case "record" -> consentd.record(event());
      case "record_form" -> consentd.recordForm(form());
      case "withdraw" -> {
        List<String> names = strings(test.get("permissions"));
        consentd.withdraw(id(), names.get(0), rest(names));
      }
      case "erase" -> consentd.erase(subjects().get(0), rest(subjects()));
      case "erase_at" ->
          consentd.eraseAt(time(test.get("occurred_at")), subjects().get(0), rest(subjects()));
      default -> throw new AssertionError("unknown call " + method);
    }
  }

  private String audience(Consentd consentd, Iterable<String> allowed) throws InterruptedException {
    var found = new ArrayList<String>();
    for (String id : allowed) {
      found.add(id);
      if (test.get("withdraw_during").is(true) && found.size() == 1) {
        consentd.withdraw("ben", PERMISSION);
      }
      pause();
    }

    boolean counts = test.get("counts_without_id").is(true);
    return String.join(" ", found) + (counts ? ", " + consentd.withoutId() + " without an id" : "");
  }

  private Subject subject() {
    Json signals = question.get("signals");
    requireNames(signals, "tc_string", "gpc", "vendors");
    Subject subject = Subject.of(id()).withTcString(string(signals.get("tc_string"), null));
    if (signals.get("gpc").isPresent()) {
      subject = subject.withGpc(signals.get("gpc").is(true));
    }
    if (signals.get("vendors").isPresent()) {
      subject = subject.withVendors(
          signals.get("vendors").list().stream().map(id -> (int) id.integer()).toList());
    }

    Json aliases = question.get("also_known_as");
    if (aliases.value() instanceof String alias) {
      return subject.withAliases(alias);
    }
    List<String> ids = aliases.isPresent() ? strings(aliases) : List.of();
    return subject.withAliases(ids.toArray(String[]::new));
  }

  private Event event() {
    Event.Kind kind = Event.Kind.valueOf(test.get("kind").string().toUpperCase(Locale.ROOT));
    Event event = Event.of(id(), kind);
    if (!fields(test).containsKey("permissions")) {
      event = event.withPermissions(PERMISSION);
    } else if (test.get("permissions").isPresent()) {
      event = event.withPermissions(strings(test.get("permissions")).toArray(String[]::new));
    }

    Json evidence = test.get("evidence");
    Method method = method(evidence.get("method").string());
    if (method != null && !evidence.get("notice_version").is(0L)) {
      event = event.withEvidence(method, evidence.get("source").string(),
          evidence.get("reference").string(), (int) evidence.get("notice_version").integer());
    } else if (evidence.isPresent()) {
      var raw = new LinkedHashMap<Object, Object>(fields(evidence));
      raw.put("method", "METHOD_" + evidence.get("method").string().toUpperCase(Locale.ROOT));
      event = event.with("evidence", raw);
    }

    for (Map.Entry<?, ?> field : fields(test.get("fields")).entrySet()) {
      event = event.with((String) field.getKey(), field.getValue());
    }
    return event;
  }

  @SuppressWarnings("unchecked") // a map from a JSON library can have values of any type
  private Form form() {
    Map<Object, Object> arguments = new LinkedHashMap<>(Map.of("reference", "forms/1",
        "source", "settings", "method", "web_form", "submitted_at", "2026-01-10T09:00:00Z"));
    arguments.putAll(fields(test.get("form")));
    var form = new Json(arguments);

    return new Form(id(), (Map<String, Boolean>) test.get("choices").value(),
        form.get("reference").string(), form.get("source").string(),
        method(form.get("method").string()), time(form.get("submitted_at")))
        .withNoticeVersion((int) form.get("notice_version").integer());
  }

  private static Instant time(Json text) {
    return text.string().isEmpty() ? null : OffsetDateTime.parse(text.string()).toInstant();
  }

  private static Method method(String name) {
    return Arrays.stream(Method.values())
        .filter(method -> method.name().equalsIgnoreCase(name)).findFirst().orElse(null);
  }

  private String id() {
    return fields(test).containsKey("subject") ? string(test.get("subject"), null) : "anna";
  }

  private List<String> subjects() {
    int copies = (int) Math.max(1, test.get("copies").integer());
    return Collections.nCopies(copies, strings(test.get("subjects"))).stream()
        .flatMap(List::stream).toList();
  }

  private void pause() throws InterruptedException {
    if (test.get("pause").isPresent()) {
      Thread.sleep(seconds(test.get("pause")).toMillis());
    }
  }

  private static String decision(boolean allowed) {
    return allowed ? "allowed" : "denied";
  }

  private static Duration seconds(Json number) {
    return Duration.ofNanos((long) (((Number) number.value()).doubleValue() * 1e9));
  }

  private static String[] rest(List<String> list) {
    return list.subList(1, list.size()).toArray(String[]::new);
  }

  private static String string(Json value, String fallback) {
    return value.isPresent() ? typed(value, String.class) : fallback;
  }

  private static List<String> strings(Json list) {
    typed(list, List.class);
    return list.list().stream().map(element -> string(element, null)).toList();
  }

  private static Map<?, ?> fields(Json object) {
    return object.isPresent() ? typed(object, Map.class) : Map.of();
  }

  private static <T> T typed(Json value, Class<T> type) {
    if (!type.isInstance(value.value())) {
      throw new Skip("the compiler rejects " + value.value() + " as a " + type.getSimpleName());
    }
    return type.cast(value.value());
  }

  private static void requireNames(Json options, String... known) {
    if (!Set.of(known).containsAll(fields(options).keySet())) {
      throw new Skip("the compiler rejects the options " + options.value());
    }
  }
}
