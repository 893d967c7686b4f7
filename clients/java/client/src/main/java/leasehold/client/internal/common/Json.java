package leasehold.client.internal.common;

import java.util.ArrayList;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * Reads and writes JSON. Objects map to {@code Map}, arrays to {@code List}, integers to {@code Long}, and other
 * numbers to {@code Double}.
 */
public final class Json {
    /** The nesting limit. Nodes never send values nested this deeply. */
    private static final int DEPTH_MAX = 64;

    private final String text;
    private int position;

    private Json(String text) {
        this.text = text;
    }

    /** Parses JSON. Throws an {@link IllegalArgumentException} if the text is malformed. */
    public static Object read(String text) {
        var reader = new Json(text);
        var value = reader.readValue(0);
        reader.skipWhitespace();
        if (reader.position < text.length()) {
            throw reader.malformed();
        }
        return value;
    }

    /** Like {@link #read}, but returns null if the text is malformed. */
    public static Object readOrNull(String text) {
        try {
            return read(text);
        } catch (IllegalArgumentException notJson) {
            return null;
        }
    }

    public static String write(Object value) {
        var text = new StringBuilder(256);
        write(value, text);
        return text.toString();
    }

    private Object readValue(int depth) {
        if (depth > DEPTH_MAX) {
            throw malformed();
        }
        skipWhitespace();
        return switch (peek()) {
            case '{' -> readObject(depth);
            case '[' -> readArray(depth);
            case '"' -> readString();
            case 't' -> readKeyword("true", true);
            case 'f' -> readKeyword("false", false);
            case 'n' -> readKeyword("null", null);
            default -> readNumber();
        };
    }

    private Map<String, Object> readObject(int depth) {
        var object = new LinkedHashMap<String, Object>();
        position++;
        skipWhitespace();
        if (!consume('}')) {
            do {
                skipWhitespace();
                if (peek() != '"') {
                    throw malformed();
                }
                var name = readString();
                skipWhitespace();
                expect(':');
                object.put(name, readValue(depth + 1));
                skipWhitespace();
            } while (consume(','));
            expect('}');
        }
        return object;
    }

    private List<Object> readArray(int depth) {
        var array = new ArrayList<>();
        position++;
        skipWhitespace();
        if (!consume(']')) {
            do {
                array.add(readValue(depth + 1));
                skipWhitespace();
            } while (consume(','));
            expect(']');
        }
        return array;
    }

    private String readString() {
        int start = ++position;
        while (needsNoEscape(peek())) {
            position++;
        }
        if (consume('"')) {
            return text.substring(start, position - 1);
        }
        var string = new StringBuilder().append(text, start, position);
        while (!consume('"')) {
            char next = peek();
            position++;
            if (next < ' ') {
                throw malformed();
            }
            string.append(next == '\\' ? readEscape() : next);
        }
        return string.toString();
    }

    private char readEscape() {
        char escape = peek();
        position++;
        return switch (escape) {
            case '"', '\\', '/' -> escape;
            case 'b' -> '\b';
            case 'f' -> '\f';
            case 'n' -> '\n';
            case 'r' -> '\r';
            case 't' -> '\t';
            case 'u' -> readCodeUnit();
            default -> throw malformed();
        };
    }

    private char readCodeUnit() {
        int code = 0;
        for (int digit = 0; digit < 4; digit++, position++) {
            code = code * 16 + HexFormat.fromHexDigit(peek());
        }
        return (char) code;
    }

    private Object readNumber() {
        int start = position;
        consume('-');
        int digitsStart = position;
        while (peek() >= '0' && peek() <= '9') {
            position++;
        }
        int digitsEnd = position;
        while ("+-.0123456789eE".indexOf(peek()) >= 0) {
            position++;
        }
        if (position == digitsEnd && position - digitsStart <= 18) {
            return Long.parseLong(text, start, position, 10);
        }
        return Double.valueOf(text.substring(start, position));
    }

    private Object readKeyword(String keyword, Object value) {
        if (!text.startsWith(keyword, position)) {
            throw malformed();
        }
        position += keyword.length();
        return value;
    }

    private void skipWhitespace() {
        while (peek() <= ' ' && " \t\r\n".indexOf(peek()) >= 0) {
            position++;
        }
    }

    /** Returns the next character, or 0 at the end of the text. */
    private char peek() {
        return position < text.length() ? text.charAt(position) : 0;
    }

    private boolean consume(char expected) {
        if (peek() != expected) {
            return false;
        }
        position++;
        return true;
    }

    private void expect(char expected) {
        if (!consume(expected)) {
            throw malformed();
        }
    }

    private IllegalArgumentException malformed() {
        return new IllegalArgumentException("malformed JSON near offset " + position);
    }

    private static void write(Object value, StringBuilder text) {
        if (value instanceof String string) {
            quote(string, text);
        } else if (value instanceof Long number) {
            text.append(number.longValue());
        } else if (value instanceof Map<?, ?> object) {
            var separator = "{";
            for (var field : object.entrySet()) {
                text.append(separator);
                quote(field.getKey().toString(), text);
                write(field.getValue(), text.append(':'));
                separator = ",";
            }
            text.append(object.isEmpty() ? "{}" : "}");
        } else if (value instanceof List<?> array) {
            var separator = "[";
            for (var item : array) {
                write(item, text.append(separator));
                separator = ",";
            }
            text.append(array.isEmpty() ? "[]" : "]");
        } else {
            text.append(value);
        }
    }

    private static void quote(String string, StringBuilder text) {
        text.append('"');
        int copied = 0;
        for (int i = 0; i < string.length(); i++) {
            char next = string.charAt(i);
            if (!needsNoEscape(next)) {
                text.append(string, copied, i);
                text.append(next == '"' || next == '\\' ? "\\" + next : String.format("\\u%04x", (int) next));
                copied = i + 1;
            }
        }
        text.append(string.substring(copied)).append('"');
    }

    /**
     * Returns whether a character can appear unescaped in a string. Surrogates are escaped, because a lone surrogate
     * has no UTF-8 encoding.
     */
    private static boolean needsNoEscape(char character) {
        return character >= ' ' && character != '"' && character != '\\' && !Character.isSurrogate(character);
    }
}
