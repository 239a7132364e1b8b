package io.github.consentd;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.ObjectInputStream;
import java.io.ObjectOutputStream;

/** Serializes a client as Spark does. */
final class Copies {
  private Copies() {}

  static byte[] serialize(Consentd consentd) throws IOException {
    var bytes = new ByteArrayOutputStream();
    try (var out = new ObjectOutputStream(bytes)) {
      out.writeObject(consentd);
    }
    return bytes.toByteArray();
  }

  static Consentd copy(Consentd consentd) throws IOException, ClassNotFoundException {
    try (var in = new ObjectInputStream(new ByteArrayInputStream(serialize(consentd)))) {
      return (Consentd) in.readObject();
    }
  }
}
