package leasehold.client.internal.connection;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;

/** Reads a token or CA file. Its size is limited, because a wrong path may name a database or /dev/zero. */
final class CredentialFile {
    private static final int BYTES_MAX = 16 << 20;

    private CredentialFile() {}

    /** The message is meant to follow the name of the file. */
    static final class TooLargeException extends Exception {
        private static final long serialVersionUID = 1;

        TooLargeException() {
            super("is larger than " + (BYTES_MAX >> 20) + " MiB: check that this is the right file");
        }
    }

    static byte[] read(Path file) throws IOException, TooLargeException {
        try (var input = Files.newInputStream(file)) {
            var content = input.readNBytes(BYTES_MAX + 1);
            if (content.length > BYTES_MAX) {
                throw new TooLargeException();
            }
            return content;
        }
    }
}
