package io.github.consentd;

import java.util.regex.Pattern;

/** Permission names, and ids that were passed in their place. */
final class Names {
  private static final Pattern PERMISSION =
      Pattern.compile("[a-z0-9_.-]{1,64}(/[a-z0-9_.-]{1,64})?");

  private Names() {}

  static boolean isValid(String name) {
    return name != null && PERMISSION.matcher(name).matches();
  }

  /** Returns whether a caller may have passed the permission as the subject. */
  static boolean lookSwapped(String subject, String permission) {
    if (!isValid(permission)) {
      return true;
    }

    // An id may also be a valid name, so only a channel in the wrong argument shows a swap.
    return subject.contains("/") && !permission.contains("/") && isValid(subject);
  }

  /** Replaces an error that quotes an unknown permission, which may be a person's id. */
  static ConsentdException withoutName(ConsentdException error) {
    if (!error.reason().equals("UNKNOWN_PERMISSION")) {
      return error;
    }
    return new ConsentdException(error.reason(),
        "the policy doesn't declare this permission: check its name, and pass the subject first");
  }
}
