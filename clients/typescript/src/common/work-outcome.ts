/** How the work under a lock has ended. It is unknown if the work was cancelled, or if the client cannot see its error. */
export type WorkOutcome = "succeeded" | "failed" | "unknown";
