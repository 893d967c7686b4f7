//! Carries out a command, a script or a transaction: looks at its keys, evaluates it, and submits one command of the
//! log.
//!
//! The first look is at the tables of this node, and may be old. It is enough where the command of the log verifies all
//! that the evaluation relied on: free locks by granting them, held locks because their tokens are current. All else
//! needs a look after a read barrier: replies without a command, refusals, and programs that looked at more keys than
//! they act on.
//!
//! The command does not verify keys that a script only reads. So a script is atomic only over the locks that it acts
//! on, as docs/redis.md says.
//!
//! # Authorization
//!
//! Scripts, transactions and plain commands are authorized in the same three places:
//!
//! 1. Before a script is parsed, and only for an unauthenticated client: `Client::screen` in
//!    `client/unauthenticated.rs` calls [`authorize`].
//! 2. Before each evaluation: [`execute`] requires the `read` role in the client's namespace (`Caller::check_look`).
//!    An anonymous holder is exempt for its own locks (M92), unless the script also reads keys that it does not modify.
//! 3. When the resulting command is applied: it carries the client's principal, and the state machine authorizes the
//!    write (`state-machine/src/machine/callers.rs`, M89).

use std::borrow::Cow;
use std::net::SocketAddr;

use leasehold_consensus::SubmitError;
use leasehold_proto::v1;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_redis::{Budget, Effect, Entry, Evaluated, Holding, KeyCommand, Refused, Reply, Script};
use leasehold_state_machine::{Denied, HeldLock, LogTime, Occupant, Role};

use super::accounts::Account;
use super::errors::Failure;
use super::pipeline::Turn;
use super::policy::{Allowed, AllowedFor};
use super::server::RedisServer;
use super::stream::ClientStream;
use super::transactions::PreparedTransaction;
use super::{names, policy};
use crate::calls::{CallTime, CancelGuard, CompareOutcome, NewTtl};
use crate::error::CallError;
use crate::{auth, validate};

/// A command gives up after so many looks with a read barrier, because its locks go from hand to hand.
const LOOKS_MAX: usize = 16;

/// The client that sends a command.
pub(super) struct Caller<'a> {
    pub(super) account: &'a Account,
    pub(super) who: auth::Caller,
    pub(super) stream: &'a ClientStream,
    pub(super) peer: SocketAddr,
    /// The name of its connection, from `CLIENT SETNAME`.
    pub(super) name: &'a str,
    /// The words of its request.
    pub(super) words: &'a [bytes::Bytes],
}

impl Caller<'_> {
    /// Refuses a client that may not read its namespace.
    fn check_reader(&self, server: &RedisServer) -> Result<(), CallError> {
        self.who.check(&server.calls().node().state(), Role::Read, &self.account.namespace)
    }

    /// Rejects a client before anything is evaluated over these locks, with an error that does not depend on them.
    ///
    /// An anonymous client may still renew and release what it acquired before tokens were required (M92). It proves
    /// that by sending the owner of each lock, so it learns nothing that it did not know.
    fn check_look(&self, server: &RedisServer, occupants: &[Occupant]) -> Result<(), CallError> {
        let is_own = |occupant: &Occupant| {
            matches!(occupant, Occupant::One(holding) if self.words.contains(&names::value(&holding.owner))
                && server.calls().node().state().is_anonymous_lease(holding.lease))
        };
        self.check_reader(server).or_else(|error| {
            let keeps =
                error.denied() == Some(&Denied::Unnamed) && !occupants.is_empty() && occupants.iter().all(is_own);
            if keeps { Ok(()) } else { Err(error) }
        })
    }
}

/// What to carry out.
pub(super) enum Program<'a> {
    Command(&'a KeyCommand),
    Script { script: &'a Script, keys: &'a [bytes::Bytes], args: &'a [bytes::Bytes] },
    Transaction(&'a PreparedTransaction),
}

impl Program<'_> {
    fn keys(&self) -> &[bytes::Bytes] {
        match self {
            Self::Command(command) => command.keys(),
            Self::Script { keys, .. } => keys,
            Self::Transaction(prepared) => prepared.keys(),
        }
    }

    fn evaluate(&self, entries: &[Entry], budget: Budget) -> Result<Evaluated, Refused> {
        match self {
            Self::Command(command) => command.evaluate(entries),
            Self::Script { script, keys, args } => script.evaluate_within(keys, args, entries, budget),
            Self::Transaction(prepared) => prepared.evaluate(entries, budget),
        }
    }
}

/// A reply that was not sent yet. Until then, dropping the guard gives up what was acquired.
pub(super) struct Executed {
    pub(super) reply: Reply,
    pub(super) guard: Option<CancelGuard>,
}

/// What the command of an effect came to.
enum Outcome {
    Done(Option<CancelGuard>),
    /// Nothing was done, because the locks have changed since the look.
    Changed,
    /// Nothing was done, because this lock is free, but reserved for requests in its queue.
    Reserved(String),
}

/// Carries out a program, within the time of the call. Waits for its turn, unless the first look is enough.
pub(super) async fn execute(
    server: &RedisServer,
    caller: &Caller<'_>,
    program: &Program<'_>,
    time: CallTime,
    turn: &Turn,
) -> Result<Executed, Failure> {
    let execution = Execution { server, caller, time, names: lock_names(program.keys())? };
    // Watched locks are compared with their current holders, and the tables of this node may be behind.
    let mut fresh = matches!(program, Program::Transaction(prepared) if prepared.watches());
    let mut reserved = None;
    let mut is_expensive = false;
    // The client's previous command may not be applied here yet. Waiting for it can save a write its read barrier.
    let is_read = matches!(program, Program::Command(command) if command.is_read_only());
    let mut lags = !fresh && !is_read && server.calls().node().lags_own_writes();
    for _ in 0..=LOOKS_MAX {
        if fresh || is_expensive {
            turn.come().await;
        }
        if is_expensive {
            server.queue_expensive_script(time).await?;
        } else if fresh && std::mem::take(&mut lags) {
            Box::pin(server.calls().await_own_writes(time)).await;
            fresh = false;
        }
        let clock = if fresh { server.calls().barrier(time).await? } else { None };
        let locks = LockStates::look(&execution, clock, reserved.as_deref());
        match caller.check_look(server, &locks.occupants) {
            Ok(()) => {}
            Err(denied) if fresh => return Err(denied.into()),
            // This node may not know yet that the token was granted.
            Err(_) => {
                fresh = true;
                continue;
            }
        }
        if let Program::Transaction(prepared) = program
            && prepared.is_overtaken(&locks.occupants)
        {
            return Ok(Executed { reply: Reply::NilArray, guard: None });
        }
        let budget = if is_expensive { Budget::default() } else { Budget::small(locks.entries.len()) };
        let evaluated = match program.evaluate(&locks.entries, budget) {
            Ok(evaluated) => evaluated,
            Err(refused) if !is_expensive && Budget::was_exceeded(&refused) => {
                is_expensive = true;
                continue;
            }
            Err(refused) if fresh => {
                caller.check_reader(server)?;
                return Err(refused.into());
            }
            Err(_) => {
                fresh = true;
                continue;
            }
        };
        // What it acts on, its command names, and the cluster asks for the right to that.
        let acts_on = acted_on(&evaluated.effect);
        if fresh && evaluated.observed.iter().any(|key| !acts_on.contains(key)) {
            caller.check_reader(server)?;
        }
        // A program that looked at no lock needs no second look.
        if evaluated.effect == Effect::None && (fresh || evaluated.observed.is_empty()) {
            if !fresh {
                // It has waited for nothing, and a pipeline of such scripts would keep its thread.
                turn.come().await;
                tokio::task::yield_now().await;
            }
            return Ok(Executed { reply: evaluated.reply, guard: None });
        }
        if !fresh && !verifies_itself(&evaluated) {
            fresh = true;
            continue;
        }
        // An extension fails if this node has not applied the previous one. In a pipeline, waiting would reorder commands.
        if std::mem::take(&mut lags) && matches!(evaluated.effect, Effect::Extend { .. }) && turn.is_alone() {
            Box::pin(server.calls().await_own_writes(time)).await;
            continue;
        }
        let acts_on_holds = matches!(evaluated.effect, Effect::Extend { .. } | Effect::Release { .. });
        // Asked after the look: what the client took elsewhere when it had given up was not seen then.
        if acts_on_holds && !caller.stream.is_awaited() {
            return Err(Failure::refused(
                "client_gone",
                "the connection was closed before this command ran, so it had no effect: keep the connection open \
                 until the reply arrives",
            ));
        }
        match execution.carry_out(&locks, &evaluated, fresh).await? {
            Outcome::Done(guard) => return Ok(Executed { reply: evaluated.reply, guard }),
            Outcome::Changed => reserved = None,
            Outcome::Reserved(name) => reserved = Some(name),
        }
        fresh = true;
    }
    Err(CallError::Moving { looks: LOOKS_MAX }.into())
}

/// Rejects a client that may run no program over these keys.
pub(super) async fn authorize(
    server: &RedisServer,
    caller: &Caller<'_>,
    keys: &[bytes::Bytes],
    time: CallTime,
) -> Result<(), CallError> {
    let names = lock_names(keys).unwrap_or_default();
    let check = || caller.check_look(server, &server.calls().occupants(&caller.account.namespace, &names, None));
    if check().is_ok() {
        return Ok(());
    }
    // This node may lag.
    server.calls().barrier(time).await?;
    check()
}

/// The holders of the locks of these keys. Linearizable.
pub(super) async fn occupants(
    server: &RedisServer,
    caller: &Caller<'_>,
    keys: &[bytes::Bytes],
    time: CallTime,
) -> Result<Vec<Occupant>, Failure> {
    let names = lock_names(keys)?;
    let clock = server.calls().barrier(time).await?;
    caller.check_reader(server)?;
    Ok(server.calls().occupants(&caller.account.namespace, &names, clock))
}

/// Whether the command of the effect fails unless all keys are as the evaluation saw them.
fn verifies_itself(evaluated: &Evaluated) -> bool {
    let keys = acted_on(&evaluated.effect);
    evaluated.effect != Effect::None
        && !evaluated.time_observed
        && evaluated.observed.iter().all(|key| keys.contains(key))
}

/// The keys that an effect acts on.
fn acted_on(effect: &Effect) -> &[usize] {
    match effect {
        Effect::None => &[],
        Effect::Acquire { keys, .. } | Effect::Extend { keys, .. } | Effect::Release { keys, .. } => keys,
    }
}

fn lock_names(keys: &[bytes::Bytes]) -> Result<Vec<String>, Failure> {
    let one = |key: &bytes::Bytes| {
        let name = names::lock_name(key).map_err(|problem| CallError::invalid("key", problem))?;
        validate::lock_name("key", name)?;
        Ok(name.to_owned())
    };
    keys.iter().map(one).collect()
}

/// The locks of a program at one moment.
struct LockStates {
    occupants: Vec<Occupant>,
    entries: Vec<Entry>,
}

impl LockStates {
    fn look(execution: &Execution<'_>, clock: Option<LogTime>, reserved: Option<&str>) -> Self {
        let Execution { server, caller, names, .. } = execution;
        let occupants = server.calls().occupants(&caller.account.namespace, names, clock);
        let entry = |(name, occupant): (&String, &Occupant)| match occupant {
            // An acquire has just found the lock reserved for its queue. To the client it exists, without an owner.
            Occupant::Nobody if reserved == Some(name) => Entry::Delayed { left_ms: 1 },
            Occupant::Nobody => Entry::Absent,
            Occupant::Delayed { left_ms } => Entry::Delayed { left_ms: *left_ms },
            Occupant::One(holding) => {
                Entry::Held(Holding { owner: names::value(&holding.owner), left_ms: holding.left_ms })
            }
            Occupant::Several { .. } => Entry::Foreign,
        };
        let entries = names.iter().zip(&occupants).map(entry).collect();
        Self { occupants, entries }
    }

    /// The holder of a key that an effect acts on.
    fn holding(&self, key: usize) -> Result<&leasehold_state_machine::Holding, Failure> {
        match self.occupants.get(key) {
            Some(Occupant::One(holding)) => Ok(holding),
            // A defect of the evaluation. Nothing was done, and the client is told.
            _ => Err(Failure::refused(
                "internal",
                format!("internal error: key {key} is being modified but is not held"),
            )),
        }
    }
}

/// The execution of one program.
struct Execution<'a> {
    server: &'a RedisServer,
    caller: &'a Caller<'a>,
    time: CallTime,
    names: Vec<String>,
}

impl Execution<'_> {
    /// Submits the command of an effect. Refuses nothing unless the look was fresh.
    async fn carry_out(&self, locks: &LockStates, evaluated: &Evaluated, fresh: bool) -> Result<Outcome, Failure> {
        let new_ttl = if evaluated.time_observed { NewTtl::Derived } else { NewTtl::Fixed };
        let (effect, without_ttl) = match self.with_time(locks, &evaluated.effect) {
            Err(_) if !fresh => return Ok(Outcome::Changed),
            effect => effect?,
        };
        let allowed = match policy::unchecked(&effect, self.server.options()) {
            Err(_) if !fresh => return Ok(Outcome::Changed),
            allowed => allowed?,
        };
        let outcome = match &*effect {
            Effect::None => Outcome::Done(None),
            Effect::Acquire { keys, value, ttl_ms } => {
                return Box::pin(self.acquire(keys, &names::owner(value), *ttl_ms, fresh)).await;
            }
            Effect::Extend { keys, ttl_ms, .. } => match self.extend(locks, keys, new_ttl(*ttl_ms)).await {
                Err(Failure::Refused(_)) if !fresh => Outcome::Changed,
                outcome => outcome?,
            },
            Effect::Release { keys, .. } => self.release(locks, keys).await?,
        };
        if matches!(outcome, Outcome::Done(_)) {
            for (what, keys) in without_ttl.into_iter().chain(allowed) {
                for key in keys {
                    let holding = locks.holding(*key)?;
                    policy::audit(what, self.caller, &self.names[*key], holding.token.0, &holding.owner);
                }
            }
        }
        Ok(outcome)
    }

    /// Replaces "for ever" in an effect by the time to live that the policy gives. Returns what the policy allowed,
    /// too.
    fn with_time<'e>(
        &self,
        locks: &LockStates,
        effect: &'e Effect,
    ) -> Result<(Cow<'e, Effect>, AllowedFor<'e>), Failure> {
        let Effect::Extend { keys, ttl_ms: Effect::FOR_EVER_MS, unchecked } = effect else {
            return Ok((Cow::Borrowed(effect), None));
        };
        let limits = self.server.calls().limits(&self.caller.account.namespace);
        let (ttl_ms, allowed) = policy::ttl(None, self.server.options(), &limits)?;
        let mut shortened = Vec::new();
        for key in unchecked {
            if locks.holding(*key)?.left_ms > ttl_ms {
                shortened.push(*key);
            }
        }
        let effect = Effect::Extend { keys: keys.clone(), ttl_ms, unchecked: shortened };
        Ok((Cow::Owned(effect), allowed.map(|allowed| (allowed, keys.as_slice()))))
    }

    async fn acquire(&self, keys: &[usize], owner: &str, ttl_ms: Option<u64>, fresh: bool) -> Result<Outcome, Failure> {
        let namespace = &self.caller.account.namespace;
        let calls = self.server.calls();
        let limits = calls.limits(namespace);
        let (ttl_ms, allowed) = match policy::ttl(ttl_ms, self.server.options(), &limits) {
            Err(_) if !fresh => return Ok(Outcome::Changed),
            ttl => ttl?,
        };
        if ttl_ms == 0 {
            // In the request, 0 would mean the default.
            return Err(CallError::invalid("ttl_ms", "must be at least 1").into());
        }
        let lock = |key: &usize| v1::LockRequest { name: self.names[*key].clone(), ..Default::default() };
        let request = v1::AcquireRequest {
            namespace: namespace.clone(),
            locks: keys.iter().map(lock).collect(),
            owner: owner.to_owned(),
            ttl_ms,
            metadata: self.metadata(limits.metadata_bytes_max as usize),
            ..Default::default()
        };
        let (response, guard) = calls.acquire(request, self.time, self.caller.who).await?.into_parts();
        match response.result {
            Some(AcquireResult::Granted(granted)) => {
                self.audit_grants(allowed, &granted, owner);
                Ok(Outcome::Done(guard))
            }
            Some(AcquireResult::Held(held)) if held.holders.is_empty() && held.delay_left_ms == 0 => {
                Ok(Outcome::Reserved(held.name))
            }
            Some(AcquireResult::Held(_)) => Ok(Outcome::Changed),
            // The command was resent, and the grant of its first attempt has ended since.
            Some(AcquireResult::Ended(_)) => Err(CallError::from(SubmitError::FateUnknown).into()),
            _ => Err(CallError::ForeignOutcome { command: "Acquire" }.into()),
        }
    }

    fn audit_grants(&self, allowed: Option<Allowed>, granted: &v1::Granted, owner: &str) {
        if let Some(allowed) = allowed {
            for grant in &granted.grants {
                policy::audit(allowed, self.caller, &grant.name, grant.token, owner);
            }
        }
    }

    async fn release(&self, locks: &LockStates, keys: &[usize]) -> Result<Outcome, Failure> {
        let held = |key: &usize| Ok(HeldLock { name: self.names[*key].clone(), token: locks.holding(*key)?.token });
        let held = keys.iter().map(held).collect::<Result<Vec<_>, Failure>>()?;
        let Caller { account, who, .. } = self.caller;
        let acted = self.server.calls().release_if_current(&account.namespace, held, self.time, *who).await?;
        Ok(outcome(acted))
    }

    async fn extend(&self, locks: &LockStates, keys: &[usize], ttl: NewTtl) -> Result<Outcome, Failure> {
        let holdings = keys.iter().map(|key| locks.holding(*key)).collect::<Result<Vec<_>, _>>()?;
        for (key, holding) in keys.iter().zip(&holdings) {
            let name = &self.names[*key];
            if holding.session {
                let problem = format!(
                    "'{name}' is held under a session and cannot be extended by key: renew the session \
                         through the API that opened it"
                );
                return Err(Failure::refused("session", problem));
            }
            let named = holdings.iter().filter(|other| other.lease == holding.lease).count();
            if named < holding.lease_grants {
                let problem = format!(
                    "'{name}' was acquired as one of {} locks, and locks that were acquired together must be extended \
                     together: extend them all in one script or transaction",
                    holding.lease_grants
                );
                return Err(Failure::refused("partial_extend", problem));
            }
        }
        Ok(outcome(self.server.calls().renew_if_current(&holdings, ttl, self.time, self.caller.who).await?))
    }

    /// The client, as `leasehold get` shows it.
    fn metadata(&self, bytes_max: usize) -> String {
        let Caller { peer, name, .. } = self.caller;
        let separator = if name.is_empty() { "" } else { " " };
        let mut metadata = format!("{} {peer}{separator}{name}", crate::metrics::Door::Redis.name());
        // The name of a client is ASCII, so it can be cut anywhere.
        metadata.truncate(bytes_max);
        metadata
    }
}

fn outcome(compared: CompareOutcome) -> Outcome {
    match compared {
        CompareOutcome::Done => Outcome::Done(None),
        CompareOutcome::Changed => Outcome::Changed,
    }
}
