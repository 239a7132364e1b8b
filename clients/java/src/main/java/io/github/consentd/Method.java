package io.github.consentd;

/** How a person gave their answer. It is part of the proof of a consent. */
public enum Method {
  /** A form on a website. */
  WEB_FORM,
  /** A screen in an app. */
  APP,
  /** An email, or a link in one. */
  EMAIL,
  /** A text message. */
  SMS,
  /** A phone call. */
  PHONE,
  /** A paper form. */
  PAPER,
  /** A conversation, such as in a store. */
  IN_PERSON,
  /** A consent banner. */
  BANNER
}
