/** Acquires, renews and releases locks. Internal: not part of the API, and may change in any release. */
package leasehold.client.internal.hold;
