import io.github.consentd.Consentd;
import io.github.consentd.StoredForm;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;

/**
 * An outbox that delivers submitted forms to consentd, so that the last click always wins.
 *
 * <p>The application calls {@link #store}. Run this class as the worker, in exactly one process. It
 * needs a JDBC driver for SQLite:
 *
 * <pre>java -cp consentd.jar:sqlite-jdbc.jar Outbox.java</pre>
 *
 * <p>With authentication, set CONSENTD_TOKEN_FILE.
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

  private Outbox() {}

  /** Opens the application's own database. Use one connection per thread. */
  public static Connection connect() throws SQLException {
    Connection db = DriverManager.getConnection("jdbc:sqlite:shop.db");
    try (var statement = db.createStatement()) {
      statement.executeUpdate(SCHEMA);
    }
    return db;
  }

  /** Stores a form without a notice version or a token. */
  public static void store(Connection db, String customer, Map<String, Boolean> choices)
      throws SQLException {
    store(db, customer, choices, new StoredForm.Options(0, ""));
  }

  /** Stores a form, unless it is invalid. Call this before you confirm it to the customer. */
  public static void store(Connection db, String customer, Map<String, Boolean> choices,
      StoredForm.Options options) throws SQLException {
    var earlier = select(db, "customer = ?", customer);
    try (var insert = db.prepareStatement(INSERT)) {
      insert.setString(1, customer);
      insert.setString(2, StoredForm.encode(customer, choices, options, earlier));
      insert.executeUpdate();
    }
  }

  /** Returns the undelivered choices, which a settings page shows instead of consentd's. */
  public static Map<String, Boolean> pending(Connection db, String customer) throws SQLException {
    return StoredForm.pendingChoices(select(db, "customer = ? AND NOT delivered", customer));
  }

  /** Sends the undelivered forms. Delivered forms stay in the table as the proof. */
  public static void deliver(Connection db, Consentd consentd) throws SQLException {
    List<Long> done;
    do {
      done = consentd.deliverForms(select(db, "NOT delivered"));
      try (var update = db.prepareStatement("UPDATE forms SET delivered = 1 WHERE id = ?")) {
        for (long id : done) {
          update.setLong(1, id);
          update.executeUpdate();
        }
      }
    } while (!done.isEmpty());
  }

  private static List<StoredForm> select(Connection db, String where, String... values)
      throws SQLException {
    try (var select = db.prepareStatement("SELECT * FROM forms WHERE " + where + " ORDER BY id")) {
      for (int i = 0; i < values.length; i++) {
        select.setString(i + 1, values[i]);
      }

      var rows = new ArrayList<StoredForm>();
      for (var row = select.executeQuery(); row.next(); ) {
        rows.add(new StoredForm(row.getLong("id"), row.getString("customer"),
            row.getString("choices"), row.getLong("submitted_at")));
      }
      return rows;
    }
  }

  /** Runs the worker. */
  public static void main(String[] args) throws SQLException, InterruptedException {
    String tokenFile = System.getenv().getOrDefault("CONSENTD_TOKEN_FILE", "");
    var builder = Consentd.builder("http://127.0.0.1:7436")
        .tokenFile(tokenFile.isEmpty() ? null : Path.of(tokenFile));

    try (var db = connect(); var consentd = builder.build()) {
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
