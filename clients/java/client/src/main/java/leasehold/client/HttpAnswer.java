package leasehold.client;

import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.util.Locale;

/**
 * An answer in HTTP/1.1, also as proxies send it.
 *
 * @param isKept whether the connection can be used again
 */
record HttpAnswer(int status, String body, boolean isKept) {
    private static final int BODY_MAX = 1 << 20;
    private static final int LINE_MAX = 16_384;

    /** Reads from a buffered stream. */
    static HttpAnswer read(InputStream in) throws IOException {
        String line;
        do { // Those below 200 only announce the answer.
            line = line(in);
            if (!line.matches("HTTP/1\\.[01] \\d{3}( .*)?")) {
                throw new IOException("the response is not HTTP/1.1");
            }
            if (line.charAt(9) == '1') {
                while (!line(in).isEmpty()) {}
            }
        } while (line.charAt(9) == '1');

        int status = Integer.parseInt(line.substring(9, 12));
        boolean isKept = line.startsWith("HTTP/1.1");
        boolean isChunked = false;
        int length = -1;
        for (var header = line(in); !header.isEmpty(); header = line(in)) {
            int colon = Math.max(header.indexOf(':'), 0);
            var value = header.substring(colon + 1).strip().toLowerCase(Locale.ROOT);
            switch (header.substring(0, colon).toLowerCase(Locale.ROOT)) {
                case "connection" -> isKept &= !value.contains("close");
                case "transfer-encoding" -> isChunked = value.contains("chunked");
                case "content-length" -> length = size(value, 10);
                default -> {}
            }
        }
        var body = isChunked ? chunks(in) : length < 0 ? in.readNBytes(BODY_MAX) : bytes(in, length);
        return new HttpAnswer(status, new String(body, StandardCharsets.UTF_8), isKept && (isChunked || length >= 0));
    }

    private static byte[] chunks(InputStream in) throws IOException {
        var body = new ByteArrayOutputStream();
        while (true) {
            int size = size(line(in).split("[; ]", 2)[0], 16);
            if (size == 0) {
                while (!line(in).isEmpty()) {} // trailers
                return body.toByteArray();
            }
            if (body.size() + size > BODY_MAX) {
                throw new IOException("the response is too large");
            }
            body.write(bytes(in, size));
            line(in);
        }
    }

    private static int size(String text, int radix) throws IOException {
        try {
            int size = Integer.parseInt(text, radix);
            if (size >= 0 && size <= BODY_MAX) {
                return size;
            }
        } catch (NumberFormatException notNumeric) {
            // as below
        }
        throw new IOException("the response has an invalid length: " + text);
    }

    private static byte[] bytes(InputStream in, int length) throws IOException {
        var bytes = in.readNBytes(length);
        if (bytes.length < length) {
            throw closed();
        }
        return bytes;
    }

    private static String line(InputStream in) throws IOException {
        var line = new StringBuilder();
        for (int next = in.read(); next != '\n'; next = in.read()) {
            if (next < 0) {
                throw closed();
            }
            if (line.length() == LINE_MAX) {
                throw new IOException("the response is not HTTP/1.1");
            }
            line.append((char) next);
        }
        int end = line.length() - 1;
        return end >= 0 && line.charAt(end) == '\r' ? line.substring(0, end) : line.toString();
    }

    private static EOFException closed() {
        return new EOFException("connection closed without a response");
    }
}
