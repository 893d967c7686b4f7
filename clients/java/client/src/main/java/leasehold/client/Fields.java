package leasehold.client;

import java.io.Serializable;
import java.util.Map;

/** The JSON object in a {@link LockHolder}. This record's name and package are part of that class's serialized form. */
record Fields(Map<?, ?> map) implements Serializable {}
