package leasehold.client.internal.common;

import java.security.SecureRandom;

/** Cryptographically secure random bytes for hold ids and WebSocket masks. */
public final class Entropy {
    private static final SecureRandom RANDOM = new SecureRandom();

    private Entropy() {}

    public static byte[] bytes(int count) {
        var bytes = new byte[count];
        RANDOM.nextBytes(bytes);
        return bytes;
    }
}
