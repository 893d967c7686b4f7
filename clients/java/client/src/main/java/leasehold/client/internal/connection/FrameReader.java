package leasehold.client.internal.connection;

import java.io.ByteArrayOutputStream;
import java.io.DataInputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.net.ProtocolException;

/** Reads a server's WebSocket frames, and reassembles fragmented messages. */
final class FrameReader {
    /** The message size limit documented in docs/reference/http.md. */
    private static final int MESSAGE_BYTES_MAX = 2 << 20;

    private static final int CONTROL_BYTES_MAX = 125;

    private final DataInputStream in;
    /** The fragments received so far, or null between messages. Control frames may arrive between fragments. */
    private ByteArrayOutputStream fragments;

    FrameReader(InputStream in) {
        this.in = new DataInputStream(in);
    }

    /** Returns the next control frame or complete message. */
    Frame next() throws IOException {
        try {
            Frame frame;
            do {
                frame = readFrame();
            } while (frame == null);
            return frame;
        } catch (EOFException eof) {
            throw new EOFException(Failure.CLOSED);
        }
    }

    /** Reads one frame. Returns null if it is a non-final fragment. */
    private Frame readFrame() throws IOException {
        int head = in.readUnsignedShort();
        boolean isFinal = (head & 0x8000) != 0;
        int opcode = head >> 8 & 0xf;
        require((head & 0x7080) == 0, "it is masked or has reserved bits");
        long length = switch (head & 0x7f) {
            case 126 -> in.readUnsignedShort();
            case 127 -> in.readLong();
            default -> head & 0x7f;
        };
        if (opcode >= Frame.CLOSE) {
            require(isFinal && length >= 0 && length <= CONTROL_BYTES_MAX, "a control frame is too long");
            return new Frame(opcode, readPayload(length));
        }
        require(opcode == (fragments == null ? Frame.TEXT : Frame.CONTINUATION), "its opcode is unexpected");
        int bytesLeft = MESSAGE_BYTES_MAX - (fragments == null ? 0 : fragments.size());
        require(length >= 0 && length <= bytesLeft, "the message is too large");
        if (fragments == null) {
            if (isFinal) {
                return new Frame(opcode, readPayload(length));
            }
            fragments = new ByteArrayOutputStream();
        }
        fragments.writeBytes(readPayload(length));
        if (!isFinal) {
            return null;
        }
        var message = new Frame(Frame.TEXT, fragments.toByteArray());
        fragments = null;
        return message;
    }

    private byte[] readPayload(long length) throws IOException {
        var payload = new byte[(int) length];
        in.readFully(payload);
        return payload;
    }

    private static void require(boolean isValid, String message) throws ProtocolException {
        if (!isValid) {
            throw new ProtocolException("invalid WebSocket frame: " + message);
        }
    }
}
