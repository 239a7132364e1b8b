import io.github.consentd.Consentd;
import io.github.consentd.Form;
import io.github.consentd.FormException;
import io.github.consentd.Method;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;

/**
 * An outbox that delivers submitted forms to consentd, so that the last click always wins.
 *
 * <p>The application calls {@link #store}. Run this class as the worker, in exactly one process. It
 * needs a JDBC driver for SQLite:
 *
 * <pre>java -cp consentd.jar:sqlite-jdbc.jar Outbox.java</pre>
 */
public final class Outbox {
  private static final System.Logger LOG = System.getLogger("outbox");

  private static final String SCHEMA = """
      CREATE TABLE IF NOT EXISTS forms (
        id INTEGER PRIMARY KEY AUTOINCREMENT, customer TEXT NOT NULL, choices TEXT NOT NULL,
        submitted_at INTEGER NOT NULL, delivered INTEGER NOT NULL DEFAULT 0);
      CREATE INDEX IF NOT EXISTS forms_by_customer ON forms (customer);
      CREATE INDEX IF NOT EXISTS undelivered_forms ON forms (id) WHERE NOT delivered""";

  // A form gets the database's time in Unix milliseconds, and is later than the customer's last
  // form.
  private static final String INSERT = """
      INSERT INTO forms (customer, choices, submitted_at)
      SELECT ?1, ?2,
        max(round((julianday() - 2440587.5) * 86400000), coalesce(max(submitted_at), 0) + 1)
      FROM forms WHERE customer = ?1""";

  private record Row(long id, String customer, Map<String, Boolean> choices, Instant submittedAt) {}

  private Outbox() {}

  /** Opens the application's own database. Use one connection per thread. */
  public static Connection connect() throws SQLException {
    Connection db = DriverManager.getConnection("jdbc:sqlite:shop.db");
    try (var statement = db.createStatement()) {
      statement.executeUpdate(SCHEMA);
    }
    return db;
  }

  /** Stores a form. Call this before you confirm the form to the customer. */
  public static void store(Connection db, String customer, Map<String, Boolean> choices)
      throws SQLException {
    var text = new StringJoiner(" "); // such as "recommendations=true statistics=false"
    choices.forEach((name, yes) -> text.add(name + "=" + yes));

    try (var insert = db.prepareStatement(INSERT)) {
      insert.setString(1, customer);
      insert.setString(2, text.toString());
      insert.executeUpdate();
    }
  }

  /** Returns the undelivered choices, which a settings page shows instead of consentd's. */
  public static Map<String, Boolean> pending(Connection db, String customer) throws SQLException {
    var choices = new HashMap<String, Boolean>();
    for (Row row : undelivered(db, "AND customer = ?", customer)) {
      choices.putAll(row.choices());
    }
    return choices;
  }

  /** Sends the undelivered forms in order. Delivered forms stay in the table as the proof. */
  public static void deliver(Connection db, Consentd consentd) throws SQLException {
    var waiting = new HashSet<String>(); // customers with an earlier form that must be retried

    for (Row row : undelivered(db, "")) {
      // A yes waits for the earlier form, but a no never waits.
      if (waiting.contains(row.customer())) {
        row.choices().values().removeIf(yes -> yes);
      }

      try {
        consentd.recordForm(new Form(row.customer(), row.choices(), "forms/" + row.id(),
            "settings", Method.WEB_FORM, row.submittedAt()));
      } catch (FormException error) {
        LOG.log(System.Logger.Level.WARNING, "form " + row.id() + ": " + error.getMessage());
        if (error.mustRetry()) {
          waiting.add(row.customer());
        }
      }

      if (!waiting.contains(row.customer())) {
        try (var update = db.prepareStatement("UPDATE forms SET delivered = 1 WHERE id = ?")) {
          update.setLong(1, row.id());
          update.executeUpdate();
        }
      }
    }
  }

  private static List<Row> undelivered(Connection db, String condition, String... values)
      throws SQLException {
    String query = "SELECT * FROM forms WHERE NOT delivered " + condition + " ORDER BY id";
    try (var select = db.prepareStatement(query)) {
      for (int i = 0; i < values.length; i++) {
        select.setString(i + 1, values[i]);
      }

      var rows = new ArrayList<Row>();
      for (var row = select.executeQuery(); row.next(); ) {
        rows.add(new Row(row.getLong("id"), row.getString("customer"),
            parse(row.getString("choices")), Instant.ofEpochMilli(row.getLong("submitted_at"))));
      }
      return rows;
    }
  }

  private static Map<String, Boolean> parse(String text) {
    var choices = new HashMap<String, Boolean>();
    for (String choice : text.split(" ")) {
      if (!choice.isEmpty()) {
        choices.put(choice.replaceFirst("=\\w*$", ""), choice.endsWith("=true"));
      }
    }
    return choices;
  }

  /** Runs the worker. */
  public static void main(String[] args) throws SQLException, InterruptedException {
    try (var db = connect(); var consentd = Consentd.builder("http://127.0.0.1:7436").build()) {
      while (true) {
        try {
          deliver(db, consentd);
        } catch (SQLException error) { // such as a lock that was held for too long
          LOG.log(System.Logger.Level.ERROR, "outbox failed", error);
        }
        Thread.sleep(1000);
      }
    }
  }
}
