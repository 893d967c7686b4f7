package leasehold.client.internal.connection;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.nio.file.Path;

/** An access token. A token file is reloaded after a rejection, and on every use until it has yielded a valid token. */
public final class AccessToken {
    public static final AccessToken NONE = new AccessToken("", null);

    private static final System.Logger LOGGER = System.getLogger("leasehold.client");

    private final Path file;
    private volatile String secret;
    private volatile String error = "";

    private AccessToken(String secret, Path file) {
        this.secret = secret;
        this.file = file;
    }

    public static AccessToken fromString(String secret) {
        if (!isValid(secret.strip())) {
            throw new IllegalArgumentException("the access token contains an invalid character");
        }
        return new AccessToken(secret.strip(), null);
    }

    /** Loads a token file. A missing or invalid file is not an error, because a sidecar may be about to write it. */
    public static AccessToken fromFile(Path file) {
        var token = new AccessToken("", file);
        token.reload();
        if (!token.error.isEmpty()) {
            LOGGER.log(System.Logger.Level.WARNING, "{0}; it is read again before each connection", token.error);
        }
        return token;
    }

    /**
     * Returns the token, or an empty string if there is none. May read the file, so it must not run on the event loop.
     */
    public String get() {
        if (secret.isEmpty()) {
            reload();
        }
        return secret;
    }

    /** Returns the error from the last read of the file, or an empty string. */
    String error() {
        return error;
    }

    /** Returns an empty token for a plaintext address, which must not receive a token written to the file later. */
    AccessToken forPlaintext() {
        var none = new AccessToken("", null);
        none.error = file == null ? "" : "the token file is ignored for a plaintext address: use https://";
        return none;
    }

    /** Reloads the file after a rejection. Returns whether the token now differs from the rejected one. */
    boolean reloadAndCheckChanged(String rejected) {
        reload();
        return !secret.equals(rejected);
    }

    /**
     * Reloads the file, keeping the last valid token on failure. Synchronized so that a slow read cannot restore an old
     * token.
     */
    synchronized void reload() {
        if (file == null) {
            return;
        }
        // Do not leak a token that was mistakenly passed as the path.
        var name = "the token file" + (file.toString().contains("lht_") ? "" : " " + file);
        try {
            var text = new String(CredentialFile.read(file), UTF_8)
                    .replaceAll("^[\\ufeff\\s\\h\"']+|[\\s\\h\"']+$", "")
                    .strip();
            if (text.isEmpty()) {
                error = name + " is empty";
            } else if (text.contains("\0")) { // As in UTF-16.
                error = name + " is not UTF-8 text: save it as UTF-8";
            } else if (!isValid(text)) {
                error = name + " contains an invalid character";
            } else {
                secret = text;
                error = "";
            }
        } catch (CredentialFile.TooLargeException tooLarge) {
            error = name + " " + tooLarge.getMessage();
        } catch (IOException unreadable) {
            error = "cannot read " + name + " (" + unreadable.getClass().getSimpleName() + ")";
        }
    }

    private static boolean isValid(String secret) {
        return secret.chars().allMatch(next -> next > ' ' && next < 127);
    }
}
