/** Clocks, executors and JSON. Internal: not part of the API, and may change in any release. */
package leasehold.client.internal.common;
