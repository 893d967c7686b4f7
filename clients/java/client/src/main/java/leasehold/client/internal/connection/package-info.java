/**
 * Sends requests to the selected address: sockets, the wire format, DNS and credentials. Internal: not part of the API,
 * and may change in any release.
 */
package leasehold.client.internal.connection;
