/** One hold, as the contention test reads it. Times are from {@link Native#now}, and {@code holder} is from {@link Native#holder}. */
record HoldReport(String worker, int node, String lock, String owner, long entered, String holder, long seen, long until) {
    /** Prints the hold as ending now. Must be called before the release is sent. */
    void print() {
        System.out.println("{\"worker\":\"" + worker + "\",\"node\":" + node + ",\"lock\":\"" + lock
            + "\",\"owner\":\"" + owner + "\",\"entered\":" + entered + ",\"holder\":" + holder
            + ",\"seen\":" + seen + ",\"until\":" + until + ",\"left\":" + Math.min(Native.now(), until) + "}");
    }
}
