package leasehold.client.internal.connection;

import static java.nio.charset.StandardCharsets.UTF_16BE;
import static java.nio.charset.StandardCharsets.UTF_16LE;
import static java.nio.charset.StandardCharsets.UTF_8;

/**
 * Decodes text files as editors and shells save them: UTF-8 or UTF-16, with or without a BOM, and with any line
 * endings.
 */
final class TextFile {
    private TextFile() {}

    static String decode(byte[] bytes) {
        int first = bytes.length < 2 ? -1 : bytes[0] & 0xff;
        int second = bytes.length < 2 ? -1 : bytes[1] & 0xff;
        // UTF-8 text has no zero bytes, so without a BOM, the position of a zero byte reveals the byte order.
        var charset = UTF_8;
        if (first == 0xff && second == 0xfe || second == 0) {
            charset = UTF_16LE;
        } else if (first == 0xfe && second == 0xff || first == 0) {
            charset = UTF_16BE;
        }
        return new String(bytes, charset).replace("\ufeff", "").replaceAll("\r\n?", "\n");
    }
}
