/** The client for consentd. Start with {@link io.github.consentd.Consentd}. */
module io.github.consentd {
  exports io.github.consentd;
}
