package leasehold.client;

import java.security.SecureRandom;

/** Cryptographically secure random bytes for hold ids and WebSocket masks. */
final class Entropy {
    private static final SecureRandom RANDOM = new SecureRandom();

    private Entropy() {}

    static byte[] bytes(int count) {
        var bytes = new byte[count];
        RANDOM.nextBytes(bytes);
        return bytes;
    }
}
