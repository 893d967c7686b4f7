//! At a released format level, `apply` must never change, because nodes of different builds compare their state (M64).

use bytes::Bytes;
use leasehold_state_machine::*;

use crate::access_helpers::{CLUSTER_SECRET, access_grant, token_hash};
use crate::log::*;

/// The checksums that release 0.2.0 (6b07e0d) computes at levels 1 to 5, 0.3.0 (a850115) at level 6, 0.4.0 (42da7c9)
/// at level 7, 0.5.0 (7a25ae3) at level 8, and 0.7.0 (48071fe) at level 9. If the generator changes, compute them
/// again with those releases.
const RELEASED_CHECKSUMS: [u32; 9] = [
    3_220_020_667,
    1_037_673_470,
    593_191_407,
    3_631_455_644,
    870_031_578,
    225_044_229,
    4_207_734_565,
    4_009_079_602,
    1_363_925_850,
];
const LOG_COUNT: u64 = 100;
const ENTRIES_PER_LOG: u64 = 200;
const NAMES: [&str; 3] = ["a", "ab", "c"];

/// Generates operations. It does not use `rand`, whose sequences can change between versions.
struct Generator {
    seed: u64,
    requests: Vec<Acquire>,
    grants: Vec<(GrantedLock, LeaseId)>,
    /// The access version after the previous entry.
    access_version: u64,
}

impl Generator {
    fn below(&mut self, bound: u64) -> u64 {
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.seed >> 33) % bound
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize].clone()
    }

    fn acquire(&mut self, session: LeaseId) -> Acquire {
        let (names, ttl_ms) = (self.pick(&[&NAMES[..1], &NAMES[1..2], &NAMES[1..]]), self.pick(&[200, 2_000]));
        let request = req_id(self.below(3) + 1, self.requests.len() as u64 + 1);
        let leases =
            [LeaseRequest::Dedicated { ttl_ms }, LeaseRequest::Hold { ttl_ms }, LeaseRequest::Session { session }];
        let mut acquire = Acquire {
            lease: self.pick(&leases),
            min_hold_ms: self.pick(&[0, 900]),
            lock_delay_ms: self.pick(&[0, 0, 700]),
            ..new_acquire(request, names, ttl_ms, self.pick(&[Wait::Try, Wait::For { wait_ms: 1_500 }]))
        };
        acquire.locks[0].mode = self.pick(&[Mode::Exclusive, Mode::Shared, Mode::Permits { permits: 1, limit: 2 }]);
        self.requests.push(acquire.clone());
        acquire
    }

    fn setting(&mut self) -> Setting {
        if self.below(3) == 0 {
            return Setting::RedisDatabase { database: 1, namespace: NAMESPACE.into() };
        }
        Setting::Tracked(TrackedPattern {
            namespace: NAMESPACE.into(),
            pattern: self.pick(&["*", "a*", "a"]).into(),
            without_metrics: self.pick(&[false, true]),
            ..TrackedPattern::default()
        })
    }

    fn update(&mut self, GrantedLock { name, token, .. }: GrantedLock) -> UpdateGrant {
        let ttl_ms = self.pick(&[None, Some(1), Some(500)]);
        let change =
            self.pick(&[GrantChange::Release, GrantChange::Keep { update_id: 1, value: Bytes::new(), ttl_ms }]);
        UpdateGrant { namespace: NAMESPACE.into(), name, token, version: self.below(2), change, latch: None }
    }

    fn operation(&mut self) -> Operation {
        let (age, session) = (self.below(3) as usize, LeaseId(u128::from(self.below(2) + 1) << 64));
        let (request, grant) = (self.requests.iter().nth_back(age).cloned(), self.grants.iter().nth_back(age).cloned());
        let to_operation = |acquire: Acquire| match acquire.lease {
            LeaseRequest::Hold { .. } => Operation::Hold(Hold { acquire, token: None, call: None }),
            _ => Operation::Acquire(acquire),
        };
        match (self.below(17), request, grant) {
            (0, Some(acquire), _) => to_operation(Acquire { attempt: self.pick(&[1, 2]), ..acquire }),
            (1, Some(acquire), _) => cancel(acquire.request, 1),
            (2, Some(acquire), _) => {
                Operation::EndHold(EndHold { request: acquire.request, exit_status: None, token: None })
            }
            (3, _, Some((lock, _))) => release(&lock.name, lock.token),
            (4, _, Some((lock, _))) => force_release(&lock.name, lock.token),
            (5, _, Some((lock, _))) => Operation::UpdateGrant(Box::new(self.update(lock))),
            (6, _, Some((_, lease))) => renew(lease, self.pick(&[None, Some(1), Some(500)])),
            (7, _, Some((_, lease))) => Operation::CloseLease(CloseLease { lease }),
            (8, ..) => open_session(session, 1_000),
            (9, ..) => Operation::ChangeSetting(ChangeSetting::Set(self.setting())),
            (10, ..) => Operation::ChangeSetting(ChangeSetting::Remove(self.setting())),
            (11, ..) => Operation::SetWallClock { unix_ms: self.below(1 << 30) },
            (12, ..) => {
                let changes = vec![LimitChange { limit: Limit::TtlMsMax, value: Some(self.pick(&[1_000, 9_000])) }];
                Operation::ChangeLimits(ChangeLimits { namespace: None, changes })
            }
            _ => to_operation(self.acquire(session)),
        }
    }

    fn access_change(&mut self) -> Operation {
        let name = self.pick(&["ann", "ben"]);
        let changes = [
            access_grant(name, self.pick(&[Role::Use, Role::Admin]), self.pick(&["a*", "*"])),
            ChangeAccess::Rotate { name: name.into(), token: token_hash(&format!("{name} {}", self.below(2))) },
            ChangeAccess::FinishRotation { name: name.into() },
            ChangeAccess::Revoke { name: name.into() },
            ChangeAccess::RequireToken { enabled: self.pick(&[false, false, true]) },
        ];
        let current = self.access_version;
        let version = self.pick(&[current, current, current.saturating_sub(1), current + 1]);
        Operation::ConditionalChangeAccess { change: self.pick(&changes), version }
    }

    /// Replaces or extends a command of level 8 with what level 9 added.
    fn extend_to_level_9(&mut self, mut command: Command) -> Command {
        match self.below(16) {
            0..3 => command = Command::new(self.access_change()),
            3 => {
                let settings = [Setting::MetricsKey([1; 32]), Setting::MetricsKey([2; 32]), Setting::DaprAppIdRequired];
                let setting = self.pick(&settings);
                let change = self.pick(&[ChangeSetting::Set(setting.clone()), ChangeSetting::Remove(setting)]);
                command = Command::new(Operation::ChangeSetting(change));
            }
            _ => {}
        }
        if let Operation::Release(Release { exit_status, .. }) | Operation::EndHold(EndHold { exit_status, .. }) =
            &mut command.operation
        {
            *exit_status = self.pick(&[None, Some(0), Some(3)]);
        }
        // Most commands need the secret, either to change access or because tokens have become required.
        let sender = if self.below(8) == 0 { None } else { CLUSTER_SECRET };
        Command { principal: sender.map(|sender| sender.to_text()), ..command }
    }

    /// Draws what a level added only from that level on, so that the checksums of earlier releases stay valid.
    fn command(&mut self, level: u32) -> Command {
        let command = self.command_up_to_level_8(level);
        if level < LEVEL_ACCESS_VERSIONS { command } else { self.extend_to_level_9(command) }
    }

    fn command_up_to_level_8(&mut self, level: u32) -> Command {
        let command = Command::new(self.operation());
        if level < LEVEL_REDIS_MOVES {
            return command;
        }
        let (user, version) = (self.pick(&["", "ann"]), self.pick(&[0, 1, 2]));
        match self.below(16) {
            // Finishing a move takes two records in sequence, so they are drawn more often.
            draw if draw == 0 || (draw >= 12 && level >= LEVEL_FINISHED_MOVES) => {
                let (namespace, user, details) = (NAMESPACE.into(), user.into(), String::new());
                let is_closed = self.pick(&[false, true]);
                let owner = if level < LEVEL_FINISHED_MOVES {
                    OwningSide::Redis
                } else {
                    self.pick(&[OwningSide::Redis, OwningSide::Cluster, OwningSide::Finished])
                };
                let record = RedisMove { namespace, user, version, owner, is_closed, details };
                let previous_version = self.pick(&[0, 1, 2]);
                Command::new(Operation::SetRedisMove(Box::new(SetRedisMove { record, previous_version })))
            }
            1 => Command::new(Operation::RaiseCounters(RaiseCounters { minimum: COUNTER_START + self.below(1 << 20) })),
            2..6 => {
                let sender = RedisSender { user_hash: RedisSender::hash_user(user), copy_version: version };
                Command { redis_sender: Some(sender), ..command }
            }
            6 if level >= LEVEL_RAISE_TOKENS => {
                Command::new(Operation::RaiseTokens { minimum: COUNTER_START + self.below(1 << 20) })
            }
            _ => command,
        }
    }
}

/// Returns a checksum of the outcomes, the number of events and the state after each entry.
fn checksum_at(level: u32) -> u32 {
    let mut checksum = crc32fast::Hasher::new();
    for seed in 0..LOG_COUNT {
        let mut generator = Generator { seed, requests: Vec::new(), grants: Vec::new(), access_version: 0 };
        let mut log = TestLog::bootstrapped_at_level(level);
        // The expiry budget matters only if it runs out.
        log.restore_from_rows(Bounds { command_entry_expiries_max: 1, expiries_per_command: 1, ..Bounds::default() });
        for _ in 0..ENTRIES_PER_LOG {
            let at = log.now() + generator.pick(&[0, 10, 100, 1_000]);
            let commands = (0..generator.below(4)).map(|_| generator.command(level)).collect();
            for outcome in log.apply_batch(at, log.leader, commands) {
                checksum.update(&codec::encode_outcome(&outcome));
            }
            checksum.update(&codec::encode(&(log.last_events.len(), log.machine.state_hash())));
            generator.access_version = log.machine.access_version();
            for (_, granted) in log.last_grants() {
                generator.grants.push((granted.grants[0].clone(), granted.lease));
            }
        }
    }
    checksum.finalize()
}

#[test]
fn released_levels_apply_entries_as_released() {
    assert_eq!(
        [1, 2, 3, 4, 5, 6, 7, 8, 9].map(checksum_at),
        RELEASED_CHECKSUMS,
        "a change to `apply` needs a new format level"
    );
}
