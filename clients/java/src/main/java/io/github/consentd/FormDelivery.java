package io.github.consentd;

import java.lang.System.Logger.Level;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;

/** One pass over an outbox. All clients share the design: see client/README.md. */
final class FormDelivery {
  private static final System.Logger LOG = System.getLogger("io.github.consentd");

  private final Client client;
  private final Map<StoredForm, Map<String, Boolean>> held = new HashMap<>();
  private final Set<StoredForm> done = new HashSet<>();
  private final Map<String, Boolean> probed = new HashMap<>();

  /** The people with an earlier form that isn't done. */
  private final Set<String> queued = new HashSet<>();

  /** The people with an opt-out that is done, but not yet marked. */
  private final Set<String> optedOut = new HashSet<>();

  FormDelivery(Client client) {
    this.client = client;
  }

  /** Sends the forms, and returns the ids of those that are done. */
  List<Long> run(List<StoredForm> rows) {
    Map<StoredForm, Map<String, Boolean>> earlier = client.heldForms.getAndSet(Map.of());

    // Rows that may have an unacknowledged opt-out go first.
    for (StoredForm row : rows) {
      if (earlier.containsKey(row)) {
        held.put(row, earlier.get(row));
        queued.add(row.subject());
      } else {
        send(row);
      }
    }

    // Held rows follow, unless they still wait for an earlier form or for the policy.
    queued.clear();
    for (StoredForm row : rows) {
      boolean isNext = earlier.containsKey(row) && !queued.contains(row.subject());
      if (isNext && passesProbes(row)) {
        send(row);
      } else if (!done.contains(row)) {
        queued.add(row.subject());
      }
    }

    client.heldForms.set(held);
    return rows.stream().filter(done::contains).map(StoredForm::id)
        .collect(Collectors.toCollection(ArrayList::new));
  }

  /** Records a row, or only its opt-outs if its consents have to wait. */
  private void send(StoredForm row) {
    String subject = row.subject();
    Map<?, ?> choices = Map.of();
    boolean isUnknown = false;
    try {
      Form form = row.toForm();
      choices = form.choices;

      // Until an opt-out is marked as delivered, a crash repeats it, which can cancel a yes.
      boolean yesWaits = queued.contains(subject) || optedOut.contains(subject);
      if (yesWaits && choices.containsValue(true)) {
        queued.add(subject);
        choices.values().removeIf(Boolean.TRUE::equals);
      }

      new FormWriter(client, form).write();
    } catch (ConsentdException e) {
      LOG.log(Level.WARNING, "form " + row.id() + ": " + e.getMessage());
      boolean isFinal = e instanceof FormException failed && !failed.mustRetry();

      // A final UNCOVERED is about a placeholder id, which no change of the policy can fix.
      isUnknown =
          e.reason().equals("UNKNOWN_PERMISSION") || e.reason().equals("UNCOVERED") && !isFinal;
      if (isUnknown || !isFinal) {
        queued.add(subject);
      }

      boolean isAcknowledged =
          isUnknown || e instanceof FormException failed && failed.optOutsRecorded();
      if (!isFinal && !isAcknowledged) {
        return;
      }
    }

    if (queued.contains(subject)) {
      held.put(row, isUnknown ? StoredForm.pendingChoices(List.of(row)) : Map.of());
    } else {
      done.add(row);
      if (choices.containsValue(false)) {
        optedOut.add(subject);
      }
    }
  }

  /**
   * Returns whether the policy has all of a held row's permissions. It forgets the choices that
   * pass, so that later passes probe only the unknown one.
   */
  private boolean passesProbes(StoredForm row) {
    Map<String, Boolean> suspects = held.get(row);
    for (String permission : List.copyOf(suspects.keySet())) {
      boolean isYes = suspects.get(permission);
      if (!probed.computeIfAbsent(permission + "=" + isYes, key -> probe(row, permission, isYes))) {
        return false;
      }
      suspects.remove(permission);
    }
    return true;
  }

  private boolean probe(StoredForm row, String permission, boolean isYes) {
    try {
      FormWriter.probeChoice(client, permission, isYes);
      return true;
    } catch (ConsentdException e) {
      LOG.log(Level.WARNING,
          "forms with " + permission + " stay queued, such as " + row.id() + ": " + e.getMessage());
      return false;
    }
  }
}
