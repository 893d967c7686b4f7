package leasehold.client;

import java.io.Serializable;

/** A holder of a lock, as reported to other clients. */
public final class LockHolder implements Serializable {
    private static final long serialVersionUID = 1;

    private final String owner;
    private final String metadata;
    private final long token;

    LockHolder(String owner, String metadata, long token) {
        this.owner = owner;
        this.metadata = metadata;
        this.token = token;
    }

    /** Returns the holder's name, which is {@code user@host:pid} by default. */
    public String owner() {
        return owner;
    }

    public String metadata() {
        return metadata;
    }

    /** Returns the holder's fencing token. */
    public long token() {
        return token;
    }

    @Override
    public String toString() {
        return owner;
    }
}
