/**
 * Decides which node to use, as tests/vectors/selection specifies. It has no sockets, threads or clocks, and times are
 * in nanoseconds. Internal: not part of the API, and may change in any release.
 */
package leasehold.client.internal.selection;
