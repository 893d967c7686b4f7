package leasehold.client;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * Reads and writes JSON. Objects are maps, arrays are lists, whole numbers are {@code Long}, and others {@code Double}.
 */
final class Json {
    /** Deeper values come from no node. */
    private static final int DEPTH_MAX = 64;

    private final String text;
    private int at;

    private Json(String text) {
        this.text = text;
    }

    /** Throws an {@link IllegalArgumentException} if the text is not JSON. */
    static Object read(String text) {
        var reader = new Json(text);
        var value = reader.value(0);
        reader.skipBlanks();
        if (reader.at < text.length()) {
            throw reader.unexpected();
        }
        return value;
    }

    /** Returns null if the text is not JSON. */
    static Object readOrNull(String text) {
        try {
            return read(text);
        } catch (IllegalArgumentException notJson) {
            return null;
        }
    }

    static String write(Object value) {
        var text = new StringBuilder(256);
        write(value, text);
        return text.toString();
    }

    private Object value(int depth) {
        if (depth > DEPTH_MAX) {
            throw unexpected();
        }
        skipBlanks();
        switch (peek()) {
            case '{':
                return object(depth);
            case '[':
                return array(depth);
            case '"':
                return string();
            case 't':
                return word("true", true);
            case 'f':
                return word("false", false);
            case 'n':
                return word("null", null);
            default:
                return number();
        }
    }

    private Map<String, Object> object(int depth) {
        var object = new LinkedHashMap<String, Object>();
        at++;
        skipBlanks();
        if (!takes('}')) {
            do {
                skipBlanks();
                if (peek() != '"') {
                    throw unexpected();
                }
                var name = string();
                skipBlanks();
                expect(':');
                object.put(name, value(depth + 1));
                skipBlanks();
            } while (takes(','));
            expect('}');
        }
        return object;
    }

    private List<Object> array(int depth) {
        var array = new ArrayList<>();
        at++;
        skipBlanks();
        if (!takes(']')) {
            do {
                array.add(value(depth + 1));
                skipBlanks();
            } while (takes(','));
            expect(']');
        }
        return array;
    }

    private String string() {
        int start = ++at;
        while (isLiteral(peek())) {
            at++;
        }
        if (takes('"')) {
            return text.substring(start, at - 1);
        }
        var string = new StringBuilder().append(text, start, at);
        while (!takes('"')) {
            char next = peek();
            at++;
            if (next < ' ') {
                at--;
                throw unexpected();
            }
            string.append(next == '\\' ? escaped() : next);
        }
        return string.toString();
    }

    private char escaped() {
        char escape = peek();
        at++;
        switch (escape) {
            case '"', '\\', '/':
                return escape;
            case 'b':
                return '\b';
            case 'f':
                return '\f';
            case 'n':
                return '\n';
            case 'r':
                return '\r';
            case 't':
                return '\t';
            case 'u':
                int code = 0;
                for (int digit = 0; digit < 4; digit++, at++) {
                    int value = Character.digit(peek(), 16);
                    if (value < 0) {
                        throw unexpected();
                    }
                    code = code * 16 + value;
                }
                return (char) code;
            default:
                at--;
                throw unexpected();
        }
    }

    private Object number() {
        int start = at;
        takes('-');
        int digitsStart = at;
        while (peek() >= '0' && peek() <= '9') {
            at++;
        }
        int digitsEnd = at;
        while ("+-.0123456789eE".indexOf(peek()) >= 0) {
            at++;
        }
        try {
            if (at == digitsEnd && at - digitsStart <= 18) {
                return Long.parseLong(text, start, at, 10);
            }
            return Double.valueOf(text.substring(start, at));
        } catch (NumberFormatException notNumeric) {
            at = start;
            throw unexpected();
        }
    }

    private Object word(String word, Object value) {
        if (!text.startsWith(word, at)) {
            throw unexpected();
        }
        at += word.length();
        return value;
    }

    private void skipBlanks() {
        while (peek() <= ' ' && " \t\r\n".indexOf(peek()) >= 0) {
            at++;
        }
    }

    /** Returns the next character, or 0 at the end of the text. */
    private char peek() {
        return at < text.length() ? text.charAt(at) : 0;
    }

    private boolean takes(char expected) {
        if (peek() != expected) {
            return false;
        }
        at++;
        return true;
    }

    private void expect(char expected) {
        if (!takes(expected)) {
            throw unexpected();
        }
    }

    private IllegalArgumentException unexpected() {
        return new IllegalArgumentException(
                at < text.length() ? "unexpected '" + text.charAt(at) + "' at " + at : "unexpected end of input");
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
        for (int at = 0; at < string.length(); at++) {
            char next = string.charAt(at);
            if (!isLiteral(next)) {
                text.append(string, copied, at);
                text.append(next == '"' || next == '\\' ? "\\" + next : String.format("\\u%04x", (int) next));
                copied = at + 1;
            }
        }
        text.append(string.substring(copied)).append('"');
    }

    /** Returns whether a character stands for itself in a string. Surrogates are escaped, because a lone one has no UTF-8 form. */
    private static boolean isLiteral(char character) {
        return character >= ' ' && character != '"' && character != '\\' && !Character.isSurrogate(character);
    }
}
