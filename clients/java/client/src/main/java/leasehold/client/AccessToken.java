package leasehold.client;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;

/** The access token. A token file is read again after a rejection, and for as long as it has never held a valid token. */
final class AccessToken {
    static final AccessToken NONE = new AccessToken("", null);

    private static final System.Logger LOGGER = System.getLogger("leasehold.client");

    private final Path file;
    private volatile String secret;
    private volatile String error = "";

    private AccessToken(String secret, Path file) {
        this.secret = secret;
        this.file = file;
    }

    static AccessToken fromString(String secret) {
        if (!isValid(secret.strip())) {
            throw new IllegalArgumentException("the access token contains an invalid character");
        }
        return new AccessToken(secret.strip(), null);
    }

    /** An unusable file is not an error: a sidecar may be about to write it. */
    static AccessToken fromFile(Path file) {
        var token = new AccessToken("", file);
        token.reload();
        if (!token.error.isEmpty()) {
            LOGGER.log(System.Logger.Level.WARNING, "{0}; it is read again before each connection", token.error);
        }
        return token;
    }

    /** Returns the token, or an empty string if there is none. It may read the file, so do not call it on the loop. */
    String get() {
        if (secret.isEmpty()) {
            reload();
        }
        return secret;
    }

    /** Returns why the file was unusable when it was last read, or an empty string. */
    String error() {
        return error;
    }

    /** Returns a replacement for a plaintext address, which must not get a token that appears in the file later. */
    AccessToken forPlaintext() {
        var none = new AccessToken("", null);
        none.error = file == null ? "" : "the token file is ignored for a plaintext address: use https://";
        return none;
    }

    /** Rereads the file after a rejection. Returns whether the token now differs from the rejected one. */
    boolean reloadAndCheckChanged(String rejected) {
        reload();
        return !secret.equals(rejected);
    }

    /** Keeps the last valid token if the file is unusable. Synchronized, so that a slow read cannot restore an old token. */
    synchronized void reload() {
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
                error = name + " is empty";
            } else if (!isValid(text)) {
                error = name + " contains an invalid character";
            } else {
                secret = text;
                error = "";
            }
        } catch (IOException unreadable) {
            error = "cannot read " + name + " (" + unreadable.getClass().getSimpleName() + ")";
        }
    }

    private static boolean isValid(String secret) {
        return secret.chars().allMatch(next -> next > ' ' && next < 127);
    }
}
