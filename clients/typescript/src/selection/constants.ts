// The constants of tests/vectors/selection/constants.json, which all clients share.

export const SILENCE_MS = 750;
export const PING_WAIT_MS = 250;
export const PING_WAIT_ROUND_TRIPS = 2;
export const PING_WAITS = 2;

export const LEADER_COOLDOWN_MS = 3_000;
export const SEARCH_BACKOFF_MIN_MS = 1_000;
export const SEARCH_BACKOFF_MAX_MS = 30_000;
export const RECONNECT_INTERVAL_MS = 1_000;
export const SLOW_DOWN_DEFAULT_MS = 1_000;
export const SLOW_DOWN_MAX_MS = 5_000;

export const CONNECT_TIMEOUT_MS = 2_500;
export const UPGRADE_FALLBACK_MS = 1_000;
export const UPGRADE_RETRY_MS = 10_000;
export const IDLE_MS = 15_000;
export const LOOKUP_INTERVAL_MIN_MS = 500;
export const LOOKUP_INTERVAL_MAX_MS = 60_000;

export const READ_TIMEOUT_MS = 2_500;
export const WATCH_POLL_MS = 3_000;
export const GAP_DELAY_MS = 3_000;
export const UNREACHABLE_MS = 10_000;
export const TRY_LOCK_MS = 3_000;
export const RELEASE_WAIT_MS = 3_000;
export const PAUSE_MS = 100;
export const PAUSES_MAX = 3;

export const PENDING_RELEASES_MAX = 4_096;
export const STARTING_HOLDS_MAX = 1_024;
export const PLAIN_STARTING_HOLDS_MAX = 50;
export const LONG_POLLS_MAX = 100;
export const BATCH_BYTES_MAX = 65_536;
