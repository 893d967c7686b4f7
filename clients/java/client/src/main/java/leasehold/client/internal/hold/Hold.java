package leasehold.client.internal.hold;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import leasehold.client.internal.common.Clock;
import leasehold.client.internal.common.Fields;
import leasehold.client.internal.connection.Call;
import leasehold.client.internal.selection.Constants;
import leasehold.client.internal.selection.RequestKind;
import leasehold.client.internal.selection.Response;

/**
 * The state machine of one hold, from its first request until its release is confirmed.
 *
 * <p>It performs no I/O and has no threads or clocks. Its inputs are the time in nanoseconds and the responses; its
 * output is the next request to send. {@code tests/vectors/README.md} specifies the rules, and the test vectors that
 * every client runs.
 */
public final class Hold {
    public enum State {
        WAITING,
        HELD,
        LOST,
        REFUSED,
        FAILED,
        RELEASED
    }

    public static final String MIN_HOLD = "min_hold_ms";
    public static final String PRIORITY = "priority";

    /** The losses that mean, for a waiting hold, that someone has ended it on purpose. */
    private static final Set<String> CANCEL_REASONS = Set.of("released", "cancelled", "lease_closed");

    private static final int IN_FLIGHT_MAX = 4;
    /** A waiter with this many requests ahead of it, after a whole long poll, is not about to be granted. */
    private static final int QUIET_AHEAD_MIN = 2;

    // The caller updates these inputs before it calls nextRequest.
    int addressCount = 1;
    /** Until the hold is queued, its requests are postponed to this time. */
    long notBefore;
    /** If false, the first request is postponed until the wait ends. */
    boolean mayStart = true;
    /** Whether the first request must wait for an unconfirmed release. */
    boolean isAwaitingRelease;
    /** Over plain HTTP, each long poll occupies a connection. */
    boolean mayLongPoll = true;
    /** The exit status that a release reports, unless the locks were lost. */
    int exitStatus = ExitStatus.NONE;
    /** The exit status that a release reports after a loss. */
    int exitStatusAfterLoss = ExitStatus.NONE;

    final LossPoll lossPoll = new LossPoll();

    private final HoldSpec spec;
    private final Retries retries = new Retries();

    private State state = State.WAITING;
    private String reason = "";
    /** The last response that queued or ended this hold. */
    private Fields lastResponse = Fields.EMPTY;

    private Fields grant = Fields.EMPTY;
    private List<String> tokens = List.of();
    private Deadline deadline = Deadline.NOT_GRANTED;
    /** The deadline without the maximum hold. Renewals follow this one, or they would get ever more frequent. */
    private long leaseEndsAt = Deadline.NOT_GRANTED.at();

    private Deadline maxHold = Deadline.NONE;
    /** Whether the renewals were stopped, and the work may still be running. No request is sent until the release. */
    private boolean isLapsing;

    /** The requests whose responses are still accepted, by request number. The loss poll is not among them. */
    private final TreeMap<Integer, HoldRequest> inFlight = new TreeMap<>();
    /** The newest request, or null once it has completed or is overdue. */
    private HoldRequest current;
    /** The newest request if it succeeded, otherwise null. The next request is scheduled relative to it. */
    private HoldRequest lastCompleted;

    private long sendAt;
    /** When the first request was sent, or the last pause ended. Until then, when the hold was created. */
    private long startedAt;

    private int requestCount;
    private int holdRequestCount;

    private boolean isResponsive;
    /** The pauses since the last response. */
    private int pauseCount;
    /** Whether the wait ended during a pause, with no response since. The locks may have been granted meanwhile. */
    private boolean isStateStale;
    /** Whether the locks were granted for less than the full TTL. The hold waits until a request has extended them. */
    private boolean isConfirming;

    /** When to stop retrying the release, because any grant for this id has expired by then. */
    private long releaseDeadline;
    /** If nonzero, the hold has ended, but the locks must stay held in the cluster until this time. */
    private long keepUntil;
    /** Whether a node has confirmed that the locks stay held until {@link #keepUntil}. */
    private boolean isKept;

    private boolean isReleaseSent;
    private boolean isReleaseConfirmed;
    private boolean isFinished;

    Hold(HoldSpec spec, long now) {
        this.spec = spec;
        sendAt = now;
        startedAt = now;
        releaseDeadline = now;
    }

    State state() {
        return state;
    }

    /** Returns the reason why the hold ended, or an empty string. */
    String reason() {
        return reason;
    }

    HoldStatus status(String error) {
        return new HoldStatus(state, deadline, tokens, grant, reason, lastResponse, error);
    }

    /** Returns when the locks are lost unless they are renewed. */
    Deadline deadline() {
        return deadline;
    }

    long startedAt() {
        return startedAt;
    }

    boolean wasGranted() {
        return !tokens.isEmpty();
    }

    boolean isQueued() {
        return state == State.WAITING && lastResponse != Fields.EMPTY;
    }

    /** Returns whether the node responded to the last request, which makes it eligible for long polls. */
    boolean isResponsive() {
        return isResponsive;
    }

    boolean hasSent() {
        return requestCount > 0;
    }

    boolean hasRequestsInFlight() {
        return !inFlight.isEmpty();
    }

    /** Returns the request that {@link #nextRequest} is about to treat as overdue, or null. */
    HoldRequest overdueRequest(long now) {
        return current != null && now >= current.overdueAt() ? current : null;
    }

    /** Returns whether the hold has ended and has no more requests to send. */
    boolean isFinished() {
        return isFinished;
    }

    /** Returns whether the hold is finished, apart from the release that follows the delay of {@link #releaseAfter}. */
    boolean isClosed() {
        return isFinished || isKept;
    }

    /** Returns whether this hold is known to have no grant or queue position in the cluster. */
    boolean isReleaseConfirmed() {
        return isReleaseConfirmed;
    }

    /** Returns whether a response to this request would still be accepted. */
    boolean isInFlight(HoldRequest request) {
        return inFlight.get(request.number()) == request || lossPoll.request() == request;
    }

    /** Returns the next request to send, or null if none is due. Call repeatedly until it returns null. */
    HoldRequest nextRequest(long now) {
        if (overdueRequest(now) != null) {
            retry(now);
        }
        checkDeadlines(now);
        if (!isFinished && current == null && now >= dueAt()) {
            return send(now);
        }
        return now < lossPollAt()
                ? null
                : lossPoll.open(++requestCount, spec.fields().get("id"), tokens.get(0), now);
    }

    /** Returns when {@link #nextRequest} must be called again if no response arrives first. */
    long wakeAt() {
        long earliest = current != null ? current.overdueAt() : dueAt();
        return switch (state) {
            case HELD -> Math.min(Math.min(earliest, deadline.at()), lossPollAt());
            case WAITING -> Math.min(earliest, giveUpAt());
            default -> Math.min(earliest, abandonReleaseAt());
        };
    }

    /** Marks the locks as lost if the given deadline has passed. */
    void expireIfDue(Deadline due, long now) {
        if (state == State.HELD && now >= due.at()) {
            isLapsing = due.reason().equals(HoldStatus.MAX_HOLD);
            end(State.LOST, due.reason(), now);
        }
    }

    /** Applies a {@code lost} response. */
    void lose(Fields response, long now) {
        if (state == State.WAITING && CANCEL_REASONS.contains(response.string("reason"))) {
            end(State.FAILED, "WAIT_CANCELLED", new Fields(Map.of("message", "the wait was cancelled")), false, now);
        } else {
            end(State.LOST, reasonOr(response, "unknown"), response, false, now);
        }
    }

    /** Releases the locks, or cancels the wait for them. */
    void release(long now) {
        checkDeadlines(now);
        isLapsing = false;
        if (!hasEnded()) {
            end(State.RELEASED, "released", now);
        }
    }

    /** Ends the hold, but leaves the locks held in the cluster for {@code delay}, even if this process exits. */
    void releaseAfter(long delay, long now) {
        checkDeadlines(now);
        isLapsing = false;
        if (state == State.HELD) {
            keepUntil = now + delay;
            end(State.RELEASED, "released", now);
        }
    }

    /** Handles a response. Returns an error message if the response is unusable, otherwise an empty string. */
    String onResponse(HoldRequest request, Response response, long now) {
        checkDeadlines(now);
        if (lossPoll.endIfSame(request)
                && response.status() == 200
                && response.body().string("state").equals("lost")) {
            lose(response.body(), now);
        }
        if (!isInFlight(request)) {
            return "";
        }
        if (response.status() == 200) {
            if (hasEnded() ? onReleaseResponse(response.body()) : onHoldResponse(request, response.body(), now)) {
                return "";
            }
        } else if (request == current && response.verdict(requestKind()) == Response.Verdict.FINAL) {
            if (hasEnded()) {
                finish(false);
            } else {
                end(State.FAILED, response.reason(), response.body(), holdRequestCount > 1, now);
            }
            return "";
        }
        onFailure(request, false, now);
        boolean isLateGrant = !response.body().tokens().isEmpty();
        return isLateGrant ? "the response arrived after the lease had expired" : response.describe();
    }

    /** Handles a failed request. {@code isSilence} means that its connection failed the liveness check. */
    void onFailure(HoldRequest request, boolean isSilence, long now) {
        lossPoll.endIfSame(request);
        if (inFlight.remove(request.number(), request)) {
            retries.wasSilent |= isSilence;
            if (request == current) {
                retry(now);
            }
        }
    }

    /** Handles a dropped connection by retrying, without counting a failure. */
    void onInterrupted(HoldRequest request, long now) {
        lossPoll.endIfSame(request);
        if (inFlight.remove(request.number(), request) && request == current) {
            // The delay avoids a busy loop if a proxy drops every long poll immediately.
            resendAt(request.waitTime() > 0 ? Math.max(now, request.sentAt() + Retries.DELAY_MIN) : now);
        }
    }

    /** Handles a pause of this process, which is no evidence about the nodes. */
    void onPause(long now) {
        if (state == State.WAITING && pauseCount++ < Constants.PAUSES_MAX) {
            startedAt = now;
            retries.reset();
            retries.wasSilent = true; // A connection attempt from before the pause may be about to time out.
            isStateStale = now >= spec.deadline();
            if (isStateStale || overdueRequest(now) != null) {
                resendAt(now);
            }
        }
    }

    /** Reports that the next request goes to another address than the one that responded last. */
    void onAddressChanged() {
        isResponsive &= current != null;
    }

    private boolean hasEnded() {
        return state != State.WAITING && state != State.HELD;
    }

    private boolean isAwaitingGrant() {
        return isQueued() && !isConfirming;
    }

    private boolean isExtending() {
        return keepUntil != 0 && !isKept;
    }

    private RequestKind requestKind() {
        return state == State.HELD
                ? RequestKind.RENEWAL
                : hasEnded() || isQueued() ? RequestKind.ONGOING : RequestKind.NEW;
    }

    private void checkDeadlines(long now) {
        if (state == State.HELD) {
            expireIfDue(deadline, now);
        } else if (isAwaitingGrant() && retries.isEmpty() && !isStateStale && now >= spec.deadline()) {
            end(State.REFUSED, "timeout", now);
        } else if (state == State.WAITING && now >= giveUpAt()) {
            end(State.FAILED, "unreachable", now);
        } else if (now >= abandonReleaseAt()) {
            finish(false);
        }
    }

    /**
     * Returns when to stop waiting. The timeout applies to queueing: until a node responds, the hold gets at least as
     * long as a try-lock, unless every address has failed.
     */
    private long giveUpAt() {
        if (isConfirming) {
            return retries.unreachableAt();
        }
        long firstAttemptEnd = Math.max(spec.deadline(), startedAt + Constants.TRY_LOCK);
        if (!hasSent()) {
            return isAwaitingRelease ? Math.min(firstAttemptEnd, startedAt + Constants.UNREACHABLE) : Clock.NEVER;
        }
        boolean hasEveryAddressFailed = retries.hasEveryAddressFailed(addressCount) && inFlight.isEmpty();
        boolean endsWithWait = isQueued() && !isStateStale || hasEveryAddressFailed;
        return Math.min(endsWithWait ? spec.deadline() : firstAttemptEnd, retries.unreachableAt());
    }

    /** At least one release is sent: lease time stops during a cluster outage, so the locks may still be held. */
    private long abandonReleaseAt() {
        return isLapsing || isReleaseSent && current == null ? releaseDeadline : Clock.NEVER;
    }

    /** Returns when the next request is due. */
    private long dueAt() {
        if (isLapsing) {
            return Clock.NEVER;
        }
        if (!hasSent()) {
            long start = mayStart ? Math.min(notBefore, spec.deadline()) : spec.deadline();
            return isAwaitingRelease ? Clock.NEVER : Math.max(sendAt, start);
        }
        if (lastCompleted == null) {
            return requestKind() == RequestKind.NEW ? Math.max(sendAt, notBefore) : sendAt;
        }
        if (isConfirming) {
            return lastCompleted.sentAt();
        }
        if (state == State.HELD) {
            return lastCompleted.sentAt() + HoldSpec.renewalInterval(leaseEndsAt - lastCompleted.sentAt());
        }
        if (!mayLongPoll) {
            return lastCompleted.sentAt() + spec.pollInterval();
        }
        return lastCompleted.sentAt() + (lastCompleted.waitTime() > 0 ? Retries.DELAY_MIN : 0);
    }

    private long lossPollAt() {
        return mayLongPoll ? lossPoll.dueAt() : Clock.NEVER;
    }

    private boolean isFarFromGrant() {
        return lastCompleted != null && lastCompleted.waitTime() > 0 && lastResponse.number("ahead") >= QUIET_AHEAD_MIN;
    }

    private HoldRequest send(long now) {
        if (requestCount++ == 0) {
            startedAt = now;
        }
        isReleaseSent = hasEnded();
        boolean isRelease = hasEnded() && !isExtending();
        var body = new LinkedHashMap<String, Object>();
        long wait = 0;
        if (isRelease) {
            body.put("id", spec.fields().get("id"));
            int status = state == State.LOST && wasGranted() ? exitStatusAfterLoss : exitStatus;
            if (status != ExitStatus.NONE) {
                body.put(ExitStatus.FIELD, status);
            }
        } else {
            body.putAll(spec.fields());
            body.put("ttl_ms", NANOSECONDS.toMillis(nextTtl(now)));
            body.put("send", ++holdRequestCount);
            if (wasGranted()) {
                body.put("token", tokens.get(0));
            } else if (spec.shouldWait()) {
                boolean isLongPoll = isResponsive && mayLongPoll && !isStateStale && !isConfirming;
                wait = isLongPoll ? spec.pollInterval() : 0;
                body.put("wait_ms", NANOSECONDS.toMillis(wait));
            }
            if (!hasEnded()) {
                releaseDeadline = now + spec.ttl();
            }
        }
        var path = isRelease ? Call.RELEASE_PATH : Call.HOLD_PATH;
        long overdueAt = now + wait + spec.responseTimeout();
        boolean isQuiet = wait > 0 && isFarFromGrant();
        current = new HoldRequest(requestCount, path, requestKind(), body, now, wait, overdueAt, isQuiet);
        inFlight.put(requestCount, current);
        while (inFlight.size() > (mayLongPoll ? IN_FLIGHT_MAX : 1)) {
            inFlight.pollFirstEntry();
        }
        return current;
    }

    private long nextTtl(long now) {
        if (hasEnded()) {
            return Math.max(keepUntil - now, Settings.TTL_MIN.toNanos());
        }
        return isAwaitingGrant() ? spec.queuedTtl() : spec.ttl();
    }

    /** Returns false if the response is unusable. */
    private boolean onHoldResponse(HoldRequest request, Fields response, long now) {
        var reported = response.string("state");
        if (reported.equals("held")) {
            return onGrant(request, response, now);
        } else if (reported.equals("waiting")) {
            if (state == State.WAITING) {
                lastResponse = response;
                isConfirming = false;
            }
            recordSuccess(request);
        } else if (reported.equals("lost")) {
            lose(response, now);
        } else if (reported.equals("refused") && state == State.WAITING) {
            end(State.REFUSED, reasonOr(response, "held"), response, holdRequestCount > 1, now);
        } else {
            return false;
        }
        return true;
    }

    private boolean onGrant(HoldRequest request, Fields response, long now) {
        var granted = response.tokens();
        if (!(response.map().get("ttl_ms") instanceof Number ttl) || ttl.longValue() <= 0 || granted.isEmpty()) {
            return false;
        }
        // Cap the lease at the requested TTL, because releaseDeadline relies on that bound.
        long leaseEnd = request.sentAt() + Math.min(MILLISECONDS.toNanos(ttl.longValue()), spec.ttl());
        if (state == State.WAITING && leaseEnd <= now) {
            return false;
        } else if (state == State.HELD && !granted.equals(tokens)) { // The original grant was lost.
            end(State.LOST, "unknown", now);
        } else if (state == State.WAITING && request.ttlMillis() < NANOSECONDS.toMillis(spec.ttl())) {
            isConfirming = true;
            recordSuccess(request);
        } else {
            if (state == State.WAITING) {
                maxHold = Deadline.after(spec.maxHold(), now, HoldStatus.MAX_HOLD);
                lossPoll.onGrant(now);
            } else {
                lossPoll.onRenewal(now);
            }
            state = State.HELD;
            isConfirming = false;
            tokens = granted;
            grant = response;
            leaseEndsAt = Math.max(leaseEndsAt, leaseEnd);
            deadline = new Deadline(leaseEndsAt, HoldStatus.EXPIRED).limitedBy(maxHold);
            recordSuccess(request);
        }
        return true;
    }

    private boolean onReleaseResponse(Fields response) {
        if (isExtending()) {
            return onExtensionResponse(response);
        }
        if (!(response.map().get("released") instanceof Boolean wasReleased)) {
            return false;
        }
        if (!wasReleased && !isKept) {
            recordEarlierLoss(response);
        }
        finish(true);
        return true;
    }

    private boolean onExtensionResponse(Fields response) {
        if (response.string("state").equals("lost")) {
            recordEarlierLoss(response);
            finish(false);
        } else if (!response.string("state").equals("held")) {
            return false;
        } else if (keepUntil < releaseDeadline) { // No request can shorten a lease, so a release must follow.
            isKept = true;
            isReleaseSent = false;
            inFlight.clear();
            resendAt(keepUntil);
        } else {
            finish(false);
        }
        return true;
    }

    private void recordEarlierLoss(Fields response) {
        if (state == State.RELEASED
                && wasGranted()
                && !response.string("reason").isEmpty()) {
            state = State.LOST;
            reason = response.string("reason");
            lastResponse = response;
        }
    }

    /** Records a successful response. Responses to earlier requests are ignored from now on. */
    private void recordSuccess(HoldRequest request) {
        while (!inFlight.isEmpty() && inFlight.firstKey() <= request.number()) {
            inFlight.pollFirstEntry();
        }
        isResponsive = true;
        retries.reset();
        if (request.sentAt() >= startedAt) {
            pauseCount = 0;
            isStateStale = false;
        }
        if (request == current) {
            current = null;
            lastCompleted = request;
        }
    }

    private void retry(long now) {
        lossPoll.end(); // Its node may be the one that has failed.
        long delayMax = state == State.HELD ? spec.responseTimeout() / 2 : spec.responseTimeout();
        resendAt(retries.add(addressCount, delayMax, now));
    }

    private void resendAt(long time) {
        current = null;
        lastCompleted = null;
        isResponsive = false;
        sendAt = time;
    }

    private void end(State newState, String newReason, long now) {
        end(newState, newReason, lastResponse, true, now);
    }

    private void end(State newState, String newReason, Fields response, boolean needsRelease, long now) {
        state = newState;
        reason = newReason;
        lastResponse = response;
        inFlight.clear();
        lossPoll.end();
        retries.reset();
        resendAt(now);
        if (!needsRelease || holdRequestCount == 0) {
            finish(true);
        }
    }

    private void finish(boolean confirmed) {
        isFinished = true;
        isReleaseConfirmed |= confirmed;
        inFlight.clear();
        current = null;
    }

    private static String reasonOr(Fields response, String defaultReason) {
        return response.string("reason").isEmpty() ? defaultReason : response.string("reason");
    }
}
