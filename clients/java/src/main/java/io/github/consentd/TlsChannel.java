package io.github.consentd;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLEngineResult;
import javax.net.ssl.SSLEngineResult.HandshakeStatus;
import javax.net.ssl.SSLEngineResult.Status;
import javax.net.ssl.SSLException;

/**
 * TLS over a non-blocking channel. SSLSocket can't meet a deadline: its timeout applies to each
 * read, and not to writes at all.
 */
final class TlsChannel {
  /** Room for one TLS record, encrypted or not. */
  static final int BUFFER_BYTES = 20 << 10;

  private final SocketChannel channel;
  private final SSLEngine engine;
  private final ByteBuffer incoming = ByteBuffer.allocate(BUFFER_BYTES).flip();
  private final ByteBuffer outgoing = ByteBuffer.allocate(BUFFER_BYTES).flip();

  TlsChannel(SocketChannel channel, SSLEngine engine) throws SSLException {
    this.channel = channel;
    this.engine = engine;
    engine.beginHandshake();
  }

  boolean isHandshaking() {
    return engine.getHandshakeStatus() != HandshakeStatus.NOT_HANDSHAKING || hasUnsentBytes();
  }

  boolean hasUnsentBytes() {
    return outgoing.hasRemaining();
  }

  boolean hasUnreadBytes() {
    return incoming.hasRemaining();
  }

  /** Sends as much as possible. The request follows only after a successful handshake. */
  void write(ByteBuffer request) throws IOException {
    while (flush()) {
      HandshakeStatus status = engine.getHandshakeStatus();
      boolean canSendRequest = status == HandshakeStatus.NOT_HANDSHAKING && request.hasRemaining();
      if (status == HandshakeStatus.NEED_TASK) {
        engine.getDelegatedTask().run();
      } else if (status == HandshakeStatus.NEED_WRAP || canSendRequest) {
        SSLEngineResult result = engine.wrap(request, outgoing.clear());
        outgoing.flip();
        if (result.getStatus() != Status.OK) {
          throw new SSLException("TLS connection ended: " + result.getStatus());
        }
      } else {
        return;
      }
    }
  }

  /**
   * Decrypts one record, which may belong to the handshake and yield no data. Returns 0 if there is
   * no complete record, -1 at the end of the stream, and otherwise a positive number.
   */
  int read(ByteBuffer data) throws IOException {
    SSLEngineResult result = engine.unwrap(incoming, data);
    if (result.getStatus() == Status.BUFFER_UNDERFLOW) {
      int count = channel.read(incoming.compact());
      incoming.flip();
      return count;
    }
    return result.getStatus() == Status.OK ? result.bytesConsumed() : -1;
  }

  private boolean flush() throws IOException {
    if (outgoing.hasRemaining()) {
      channel.write(outgoing);
    }
    return !outgoing.hasRemaining();
  }
}
