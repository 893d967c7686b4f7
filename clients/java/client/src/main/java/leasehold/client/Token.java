package leasehold.client;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;

/** The access token. A token file is read again after a rejection, and for as long as it has never held a valid token. */
final class Token {
    static final Token NONE = new Token("", null);

    private static final System.Logger LOGGER = System.getLogger("leasehold.client");

    private final Path file;
    private volatile String secret;
    private volatile String problem = "";

    private Token(String secret, Path file) {
        this.secret = secret;
        this.file = file;
    }

    static Token of(String secret) {
        if (!isValid(secret.strip())) {
            throw new IllegalArgumentException("the access token contains an invalid character");
        }
        return new Token(secret.strip(), null);
    }

    /** An unusable file is not an error: a sidecar may be about to write it. */
    static Token from(Path file) {
        var token = new Token("", file);
        token.reread();
        if (!token.problem.isEmpty()) {
            LOGGER.log(System.Logger.Level.WARNING, "{0}; it is read again before each connection", token.problem);
        }
        return token;
    }

    /** Returns the token, or an empty string if there is none. It may read the file, so do not call it on the loop. */
    String get() {
        if (secret.isEmpty()) {
            reread();
        }
        return secret;
    }

    /** Returns why the file was unusable when it was last read, or an empty string. */
    String problem() {
        return problem;
    }

    /** Returns a replacement for a plaintext address, which must not get a token that appears in the file later. */
    Token withheld() {
        var none = new Token("", null);
        none.problem = file == null ? "" : "the token file is ignored for a plaintext address: use https://";
        return none;
    }

    /** Rereads the file after a rejection. Returns whether the token now differs from the rejected one. */
    boolean isReplaced(String rejected) {
        reread();
        return !secret.equals(rejected);
    }

    /** Keeps the last valid token if the file is unusable. Synchronized, so that a slow read cannot restore an old token. */
    synchronized void reread() {
        if (file == null) {
            return;
        }
        // A token that was given in place of the path must not appear in a message.
        var name = "the token file" + (file.toString().contains("lht_") ? "" : " " + file);
        try {
            var text = TextFile.decode(Files.readAllBytes(file))
                    .replaceAll("^[\\s\\h\"']+|[\\s\\h\"']+$", "")
                    .strip();
            if (text.isEmpty()) {
                problem = name + " is empty";
            } else if (!isValid(text)) {
                problem = name + " contains an invalid character";
            } else {
                secret = text;
                problem = "";
            }
        } catch (IOException unreadable) {
            problem = "cannot read " + name + " (" + unreadable.getClass().getSimpleName() + ")";
        }
    }

    private static boolean isValid(String secret) {
        return secret.chars().allMatch(next -> next > ' ' && next < 127);
    }
}
