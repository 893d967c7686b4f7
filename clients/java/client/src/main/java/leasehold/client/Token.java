package leasehold.client;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;

/** The access token. If it comes from a file, a rotation needs no restart. */
final class Token {
    static final Token NONE = new Token("", null);

    private final Path file;
    private volatile String secret;

    private Token(String secret, Path file) {
        this.secret = secret;
        this.file = file;
    }

    static Token of(String secret) {
        return new Token(checked(secret.strip()), null);
    }

    static Token from(Path file) {
        try {
            return new Token(checked(Files.readString(file).strip()), file);
        } catch (IOException problem) {
            throw new IllegalArgumentException("cannot read the access token: " + problem, problem);
        }
    }

    /** Returns an empty text if there is none. */
    String get() {
        return secret;
    }

    /** Reads the file again, because the cluster has refused the token. Returns whether there is another one in it. */
    boolean hasChanged() {
        if (file == null) {
            return false;
        }
        var before = secret;
        try {
            secret = checked(Files.readString(file).strip());
        } catch (IOException | IllegalArgumentException unreadable) {
            return false;
        }
        return !secret.equals(before);
    }

    private static String checked(String secret) {
        if (!secret.chars().allMatch(next -> next > ' ' && next < 127)) {
            throw new IllegalArgumentException("the access token contains an invalid character");
        }
        return secret;
    }
}
