import java.io.IOException;
import java.net.Proxy;
import java.net.URI;
import java.net.URLConnection;
import java.net.URLEncoder;

/** Checks a permission over HTTP without a JSON library. See docs/http.md. */
public final class ForwardAuth {
  private static final String ENDPOINT = "http://127.0.0.1:7436/v1/forward-auth?permission=";
  private static final int TIMEOUT_MS = 50;

  private ForwardAuth() {}

  /** Returns false for a denial, for an error, and for an id that a header can't carry. */
  public static boolean allowed(String id, String permission) {
    // Java would mangle an id outside ASCII into another id, which lacks the person's opt-outs.
    if (id == null || !id.matches("[!-~]+")) return false;

    try {
      var url = URI.create(ENDPOINT + URLEncoder.encode(permission, "UTF-8"));
      URLConnection call = url.toURL().openConnection(Proxy.NO_PROXY);
      call.setConnectTimeout(TIMEOUT_MS);
      call.setReadTimeout(TIMEOUT_MS);
      call.setRequestProperty("Consent-Subject", id);
      call.getInputStream().close();
      return permission.equals(call.getHeaderField("Consent-Allowed"));
    } catch (IOException unavailable) {
      return false;
    }
  }
}
