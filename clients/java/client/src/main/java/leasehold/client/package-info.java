/**
 * Distributed locks backed by a Leasehold cluster. Start with {@link leasehold.client.Locks}.
 *
 * <p>Locks are renewed in the background on the client's daemon threads. Network I/O and application callbacks run on
 * separate threads, so they cannot block renewals.
 *
 * <p>This package is the whole API. The packages under {@code leasehold.client.internal} may change in any release.
 */
package leasehold.client;
