package io.github.consentd;

/**
 * A check on which consentd and the application disagree. It is for logs, and allows nothing.
 *
 * @param subject the person's id
 * @param permission the permission
 * @param own the application's decision, which is the opposite of consentd's
 * @param reason the reason for consentd's decision, such as {@code NO_CONSENT}
 * @see Consentd#compare(String, String, boolean)
 */
public record Difference(String subject, String permission, boolean own, String reason) {}
