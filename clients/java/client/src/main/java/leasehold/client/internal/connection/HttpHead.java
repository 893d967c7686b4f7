package leasehold.client.internal.connection;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.net.ProtocolException;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.regex.Pattern;

/**
 * The status line and header fields of an HTTP/1.x response, which determine how its body is framed (RFC 9112).
 *
 * @param fields the header values by lowercase name; values of a repeated header are joined with commas
 */
record HttpHead(int status, boolean isHttp11, Map<String, String> fields) {
    /** A page of locks has up to 1 MiB of data, which field names and JSON escapes can multiply. */
    private static final int BODY_BYTES_MAX = 16 << 20;

    private static final int LINE_BYTES_MAX = 16_384;
    private static final int FIELD_LINES_MAX = 256;
    private static final Pattern STATUS_LINE = Pattern.compile("HTTP/1\\.\\d \\d{3}( .*)?", Pattern.DOTALL);
    private static final String NOT_HTTP =
            "this port does not serve HTTP (nodes serve HTTP on 7402 by default, and gRPC on 7400)";

    /** Encodes a request line and headers, followed by the extra header {@code lines}. */
    static byte[] encodeRequest(String method, NodeAddress address, String path, String secret, String lines) {
        var authorization = secret.isEmpty() ? "" : "Authorization: Bearer " + secret + "\r\n";
        return (method + " " + address.prefix() + path + " HTTP/1.1\r\nHost: " + address.authority()
                        + "\r\nUser-Agent: leasehold-client-java\r\n" + authorization + lines + "\r\n\r\n")
                .getBytes(ISO_8859_1);
    }

    /** Reads a response head from a buffered stream, skipping interim responses other than 101. */
    static HttpHead read(InputStream in) throws IOException {
        while (true) {
            var line = readLine(in);
            if (line.isEmpty()) { // Some servers send an extra CRLF after a body.
                line = readLine(in);
            }
            if (!STATUS_LINE.matcher(line).matches()) {
                throw new ProtocolException(NOT_HTTP);
            }
            var head = new HttpHead(Integer.parseInt(line.substring(9, 12)), line.charAt(7) != '0', readFields(in));
            if (head.status >= 200 || head.status == 101) {
                return head;
            }
        }
    }

    /** Returns the value of a field, or an empty string. */
    String field(String name) {
        return fields.getOrDefault(name, "");
    }

    /** Returns whether a comma-separated field contains this item. */
    boolean fieldContains(String name, String item) {
        return Arrays.stream(field(name).split(","))
                .anyMatch(value -> value.strip().equalsIgnoreCase(item));
    }

    /** Returns whether the connection can carry another request after the body. */
    boolean isReusable() {
        boolean isDelimited = hasNoBody() || isChunked() || fields.containsKey("content-length");
        return isHttp11 && isDelimited && status != 101 && !fieldContains("connection", "close");
    }

    String readBody(InputStream in) throws IOException {
        if (hasNoBody()) {
            return "";
        }
        if (isChunked()) {
            return readChunks(in);
        }
        var length = fields.get("content-length");
        return new String(
                length == null ? in.readNBytes(BODY_BYTES_MAX) : readBytes(in, parseSize(length.split(",", 2)[0], 10)),
                UTF_8);
    }

    private boolean hasNoBody() {
        return status == 101 || status == 204 || status == 304;
    }

    private boolean isChunked() {
        return fieldContains("transfer-encoding", "chunked");
    }

    private static Map<String, String> readFields(InputStream in) throws IOException {
        var fields = new HashMap<String, String>();
        var name = "";
        for (int count = 0; count < FIELD_LINES_MAX; count++) {
            var line = readLine(in);
            if (line.isEmpty()) {
                return fields;
            }
            boolean isFolded = line.charAt(0) == ' ' || line.charAt(0) == '\t';
            int colon = isFolded ? -1 : line.indexOf(':');
            if (!isFolded) {
                name = line.substring(0, Math.max(colon, 0)).strip().toLowerCase(Locale.ROOT);
            }
            var separator = isFolded ? " " : ",";
            fields.merge(name, line.substring(colon + 1).strip(), (old, added) -> (old + separator + added).strip());
        }
        throw new IOException("the response has too many header fields");
    }

    private static String readChunks(InputStream in) throws IOException {
        var body = new ByteArrayOutputStream();
        while (true) {
            int size = parseSize(readLine(in).split(";", 2)[0], 16);
            if (size == 0) {
                readFields(in); // trailers
                return body.toString(UTF_8);
            }
            if (body.size() + size > BODY_BYTES_MAX) {
                throw new IOException("the response is too large");
            }
            body.write(readBytes(in, size));
            readLine(in);
        }
    }

    private static int parseSize(String text, int radix) throws IOException {
        try {
            int size = Integer.parseInt(text.strip(), radix);
            if (size >= 0 && size <= BODY_BYTES_MAX) {
                return size;
            }
        } catch (NumberFormatException notNumeric) {
            // Reported below.
        }
        throw new IOException("the response has an invalid length: " + text);
    }

    private static byte[] readBytes(InputStream in, int length) throws IOException {
        var bytes = in.readNBytes(length);
        if (bytes.length < length) {
            throw new EOFException(Failure.CLOSED);
        }
        return bytes;
    }

    private static String readLine(InputStream in) throws IOException {
        var line = new StringBuilder();
        for (int next = in.read(); next != '\n'; next = in.read()) {
            if (next < 0) {
                throw new EOFException(Failure.CLOSED);
            }
            if (next == 0 || line.length() == LINE_BYTES_MAX) { // An HTTP/2 frame starts with a zero byte.
                throw new ProtocolException(NOT_HTTP);
            }
            line.append((char) next);
        }
        int end = line.length() - 1;
        return end >= 0 && line.charAt(end) == '\r' ? line.substring(0, end) : line.toString();
    }
}
