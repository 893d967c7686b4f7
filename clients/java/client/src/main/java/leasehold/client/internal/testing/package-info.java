/** The in-memory cluster of {@code FakeLocks}. Internal: not part of the API, and may change in any release. */
package leasehold.client.internal.testing;
