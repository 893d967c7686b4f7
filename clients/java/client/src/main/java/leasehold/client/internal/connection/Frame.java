package leasehold.client.internal.connection;

import java.nio.ByteBuffer;
import leasehold.client.internal.common.Entropy;

/** A WebSocket control frame, or a complete message (RFC 6455, section 5). */
record Frame(int opcode, byte[] payload) {
    static final int CONTINUATION = 0;
    static final int TEXT = 1;
    static final int CLOSE = 8;
    static final int PING = 9;
    static final int PONG = 10;

    /** Encodes this frame with the FIN bit set and a masked payload, as clients must send it. */
    byte[] encodeMasked() {
        int length = payload.length;
        int lengthBytes = length < 126 ? 0 : length <= 0xffff ? 2 : 8;
        var frame = ByteBuffer.allocate(6 + lengthBytes + length).put((byte) (0x80 | opcode));
        switch (lengthBytes) {
            case 0 -> frame.put((byte) (0x80 | length));
            case 2 -> frame.put((byte) (0x80 | 126)).putShort((short) length);
            default -> frame.put((byte) (0x80 | 127)).putLong(length);
        }
        var mask = Entropy.bytes(4);
        int start = frame.put(mask).position();
        var bytes = frame.array();
        for (int i = 0; i < length; i++) {
            bytes[start + i] = (byte) (payload[i] ^ mask[i & 3]);
        }
        return bytes;
    }
}
