package io.github.consentd;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;

/** Delivers an outbox's forms, so that the last click wins. */
final class FormDelivery {
  private static final System.Logger LOG = System.getLogger("io.github.consentd");

  private FormDelivery() {}

  static List<Long> deliver(Client client, List<StoredForm> forms) {
    var done = new ArrayList<Long>();
    var queued = new HashSet<String>(); // people with an earlier form that isn't done
    var optedOut = new HashSet<String>(); // people with an earlier opt-out in this call

    for (StoredForm row : forms) {
      String subject = row.subject();
      try {
        Form form = row.toForm();

        // Until an opt-out is marked as delivered, a crash repeats it, which can cancel a yes.
        boolean yesWaits = queued.contains(subject) || optedOut.contains(subject);
        if (yesWaits && form.choices.containsValue(true)) {
          queued.add(subject);
          form.choices.values().removeIf(Boolean.TRUE::equals);
        }
        if (form.choices.containsValue(false)) {
          optedOut.add(subject);
        }

        new FormWriter(client, form).write();
      } catch (ConsentdException e) {
        LOG.log(System.Logger.Level.WARNING, "form " + row.id() + ": " + e.getMessage());
        if (staysQueued(e)) {
          queued.add(subject);
        }
      }

      if (!queued.contains(subject)) {
        done.add(row.id());
      }
    }
    return done;
  }

  /** Returns whether a form may succeed later, or once its row or the policy has changed. */
  private static boolean staysQueued(ConsentdException error) {
    boolean isFinal = error instanceof FormException failed && !failed.mustRetry();
    return !isFinal || error.reason().equals("UNKNOWN_PERMISSION");
  }
}
