//! Generates random command sequences from a seed.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::fixed_commands::{CONNECTION_COMMANDS, INVALID_COMMANDS};
use super::known_differences::KnownDifference;
use super::lock_views::LockViewGenerator;
use super::scripts::{FAILING_SCRIPTS, KeyCount, SCRIPTS, Script, ScriptArgs};

/// The name and arguments of one command.
pub(crate) type CommandArgs = Vec<Vec<u8>>;

/// An action performed on both servers.
#[derive(Debug, Clone)]
pub(crate) enum Step {
    /// Sends commands in a single write on one connection.
    Send { connection: usize, commands: Vec<Command> },
    /// Acquires a fresh key with a short TTL and waits for it to expire on both servers.
    Expire { connection: usize, key: String },
}

/// A command, and the properties needed to compare its replies.
#[derive(Debug, Clone)]
pub(crate) struct Command {
    pub(crate) args: CommandArgs,
    pub(crate) keys: Vec<String>,
    /// Whether integers in the reply are TTLs.
    pub(crate) returns_ttl: bool,
    /// The unit of those TTLs.
    pub(crate) ttl_unit_ms: i64,
    /// Whether the result depends on the remaining TTL.
    pub(crate) depends_on_ttl: bool,
    /// Whether the command is a script that raises an error.
    pub(crate) is_failing_script: bool,
    /// A difference that is accepted for this command only.
    pub(crate) allowed_difference: Option<KnownDifference>,
}

const KEY_COUNT: usize = 4;
const OWNERS: [&str; 7] = ["w1", "w2", "w3", "42", "3.0", "with a space", "ünï©ode"];
/// The values are long and far apart, so that a slow run neither expires a lock nor changes the order of two TTLs.
pub(super) const TTLS_MS: [u64; 4] = [600_000, 2_000_000, 9_000_000, 36_000_000];
const EXPIRE_COMMAND_TTLS_MS: [u64; 3] = [1_200_000, 5_000_000, 20_000_000];
const PIPELINE_DEPTH_MAX: usize = 6;

pub(crate) struct CommandGenerator {
    rng: StdRng,
    seed: u64,
    connection_count: usize,
    /// SHA-1 of each of [`SCRIPTS`].
    script_shas: Vec<String>,
    expired_key_count: usize,
    expire_command_count: u64,
    lock_views: LockViewGenerator,
}

impl CommandGenerator {
    pub(crate) fn new(seed: u64, connection_count: usize, script_shas: Vec<String>) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed),
            seed,
            connection_count,
            script_shas,
            expired_key_count: 0,
            expire_command_count: 0,
            lock_views: LockViewGenerator::new(seed),
        }
    }

    pub(crate) fn next_step(&mut self) -> Step {
        let connection = self.rng.random_range(0..self.connection_count);
        if self.rng.random_ratio(1, 150) {
            self.expired_key_count += 1;
            return Step::Expire { connection, key: format!("d{}-short-{}", self.seed, self.expired_key_count) };
        }
        if self.rng.random_ratio(1, 4) {
            return Step::Send { connection, commands: self.lock_views.next_pipeline(&mut self.rng) };
        }
        if self.rng.random_ratio(1, 15) {
            return Step::Send { connection, commands: self.load_and_evalsha() };
        }
        if self.rng.random_ratio(1, 12) {
            return Step::Send { connection, commands: self.random_transaction() };
        }
        if self.rng.random_ratio(1, 100) {
            return Step::Send { connection, commands: self.set_in_other_database() };
        }
        let commands = if self.rng.random_ratio(1, 8) { self.rng.random_range(2..=PIPELINE_DEPTH_MAX) } else { 1 };
        Step::Send { connection, commands: (0..commands).map(|_| self.random_command()).collect() }
    }

    /// Returns the keys that the generated commands share.
    pub(crate) fn all_keys(&self) -> Vec<String> {
        (0..KEY_COUNT).map(|number| format!("d{}-{number}", self.seed)).collect()
    }

    fn random_command(&mut self) -> Command {
        match self.rng.random_range(0..100) {
            0..45 => self.key_command(),
            45..85 => self.script_command(),
            85..92 => self.invalid_command(),
            _ => self.connection_command(),
        }
    }

    /// Generates a `MULTI` block that ends in `EXEC` or `DISCARD`.
    fn random_transaction(&mut self) -> Vec<Command> {
        let mut commands = vec![self.command_without_args("multi")];
        for _ in 0..self.rng.random_range(0..4) {
            let command = match self.rng.random_range(0..20) {
                0..10 => self.set_command(),
                10..13 => {
                    let (word, key) = (self.randomize_case("get"), self.random_key());
                    Command::new(vec![word, key.clone()], vec![key], false)
                }
                13..18 => self.ttl_independent_script(),
                18 => self.command_without_args("ping"),
                _ => self.invalid_command(),
            };
            commands.push(command);
        }
        let terminator = if self.rng.random_ratio(1, 5) { "discard" } else { "exec" };
        commands.push(self.command_without_args(terminator));
        if self.rng.random_ratio(1, 4) {
            // The pattern for releasing a lock without a script.
            let key = self.random_key();
            let single_key_command =
                |word: &str| Command::new(vec![word.into(), key.clone()], vec![key.clone()], false);
            let (multi, exec) = (self.command_without_args("multi"), self.command_without_args("exec"));
            commands.extend([
                single_key_command("WATCH"),
                single_key_command("GET"),
                multi,
                single_key_command("DEL"),
                exec,
            ]);
        }
        commands
    }

    /// Simulates a client that ignores a failed `SELECT`.
    fn set_in_other_database(&mut self) -> Vec<Command> {
        let select = |number: &str| Command::new(vec!["SELECT".into(), number.into()], Vec::new(), false);
        vec![select("99"), self.set_command(), select("0")]
    }

    fn command_without_args(&mut self, word: &str) -> Command {
        Command::new(vec![self.randomize_case(word)], Vec::new(), false)
    }

    fn ttl_independent_script(&mut self) -> Command {
        loop {
            let script = SCRIPTS[self.rng.random_range(0..SCRIPTS.len())];
            if !script.body.contains("ttl") {
                return self.eval_command(script);
            }
        }
    }

    fn random_key(&mut self) -> String {
        format!("d{}-{}", self.seed, self.rng.random_range(0..KEY_COUNT))
    }

    fn distinct_keys(&mut self, count: usize) -> Vec<String> {
        self.all_keys().sample(&mut self.rng, count).cloned().collect()
    }

    fn random_owner(&mut self) -> String {
        // Favor the first two owners so that owners often match.
        let candidates = if self.rng.random_ratio(4, 5) { 2 } else { OWNERS.len() };
        OWNERS[self.rng.random_range(0..candidates)].to_owned()
    }

    fn randomize_case(&mut self, word: &str) -> String {
        if self.rng.random() { word.to_ascii_uppercase() } else { word.to_ascii_lowercase() }
    }

    fn random_ttl_args(&mut self) -> Vec<String> {
        let ms = *TTLS_MS.choose(&mut self.rng).unwrap_or(&TTLS_MS[0]);
        if self.rng.random() {
            vec![self.randomize_case("px"), ms.to_string()]
        } else {
            vec![self.randomize_case("ex"), (ms / 1000).to_string()]
        }
    }

    /// Generates `SET … NX` with a TTL.
    fn set_command(&mut self) -> Command {
        let key = self.random_key();
        let mut args = vec![self.randomize_case("set"), key.clone(), self.random_owner()];
        let (condition, time) = (self.randomize_case("nx"), self.random_ttl_args());
        if self.rng.random() {
            args.push(condition);
            args.extend(time);
        } else {
            args.extend(time);
            args.push(condition);
        }
        if self.rng.random_ratio(1, 5) {
            args.push(self.randomize_case("get"));
        }
        Command::new(args, vec![key], false)
    }

    fn key_command(&mut self) -> Command {
        let key = self.random_key();
        let single_key_command = |args: Vec<String>| Command::new(args, vec![key.clone()], false);
        match self.rng.random_range(0..19) {
            0..4 => self.set_command(),
            4 => {
                let (set, owner, condition) =
                    (self.randomize_case("set"), self.random_owner(), self.randomize_case("xx"));
                single_key_command([vec![set, key.clone(), owner, condition], self.random_ttl_args()].concat())
            }
            5 => single_key_command(vec![self.randomize_case("setnx"), key.clone(), self.random_owner()]),
            6 | 7 => single_key_command(vec![self.randomize_case("get"), key.clone()]),
            8 => single_key_command(vec![self.randomize_case("strlen"), key.clone()]),
            9 => {
                let range = (self.rng.random_range(-5..5), self.rng.random_range(-5..5));
                single_key_command(vec!["GETRANGE".into(), key.clone(), range.0.to_string(), range.1.to_string()])
            }
            10 | 11 => {
                let (word, ttl_unit_ms) = if self.rng.random() { ("ttl", 1000) } else { ("pttl", 1) };
                let args = vec![self.randomize_case(word), key.clone()];
                Command { ttl_unit_ms, ..Command::new(args, vec![key], true) }
            }
            12 | 13 => self.expire_command(key),
            14 => {
                let word = if self.rng.random() { "exists" } else { "mget" };
                let keys: Vec<String> = (0..self.rng.random_range(1..4)).map(|_| self.random_key()).collect();
                Command::new([vec![self.randomize_case(word)], keys.clone()].concat(), keys, false)
            }
            15 => {
                let word = if self.rng.random() { "del" } else { "unlink" };
                let count = self.rng.random_range(1..3);
                let keys = self.distinct_keys(count);
                Command::new([vec![self.randomize_case(word)], keys.clone()].concat(), keys, false)
            }
            16 => {
                let ms = *TTLS_MS.choose(&mut self.rng).unwrap_or(&TTLS_MS[0]);
                let (word, time) = if self.rng.random() { ("psetex", ms) } else { ("setex", ms / 1000) };
                single_key_command(vec![self.randomize_case(word), key.clone(), time.to_string(), self.random_owner()])
            }
            17 => {
                let args = vec![self.randomize_case("persist"), key.clone()];
                Command { depends_on_ttl: true, ..Command::new(args, vec![key], false) }
            }
            _ => {
                let keys = self.distinct_keys(2);
                let owner = self.random_owner();
                let pairs = keys.iter().flat_map(|key| [key.clone(), owner.clone()]).collect();
                Command::new([vec!["MSETNX".into()], pairs].concat(), keys, false)
            }
        }
    }

    fn expire_command(&mut self, key: String) -> Command {
        // No TTL is used twice: `GT` would then depend on whether a millisecond has passed in between.
        self.expire_command_count += 1;
        let ms = EXPIRE_COMMAND_TTLS_MS.choose(&mut self.rng).unwrap_or(&TTLS_MS[0]) + self.expire_command_count * 1000;
        let mut args = if self.rng.random() {
            vec![self.randomize_case("pexpire"), key.clone(), ms.to_string()]
        } else {
            vec![self.randomize_case("expire"), key.clone(), (ms / 1000).to_string()]
        };
        match self.rng.random_range(0..8) {
            0 => args.push(self.randomize_case("xx")),
            1 => args.push(self.randomize_case("gt")),
            2 => args.push(self.randomize_case("lt")),
            3 => args[2] = "-1".into(),
            4 => args[2] = "0".into(),
            _ => {}
        }
        let conditional = args.len() > 3;
        Command { depends_on_ttl: conditional, ..Command::new(args, vec![key], false) }
    }

    fn script_command(&mut self) -> Command {
        let is_failing_script = self.rng.random_ratio(1, 12);
        let candidates = if is_failing_script { FAILING_SCRIPTS } else { SCRIPTS };
        let script = candidates[self.rng.random_range(0..candidates.len())];
        Command { is_failing_script, ..self.eval_command(script) }
    }

    fn eval_command(&mut self, script: Script) -> Command {
        let count = match script.keys {
            KeyCount::None => 0,
            KeyCount::One => 1,
            KeyCount::OneToThree => self.rng.random_range(1..=3),
        };
        let keys = self.distinct_keys(count);
        let mut args = vec!["EVAL".to_owned(), script.body.to_owned(), count.to_string()];
        args.extend(keys.iter().cloned());
        if script.args != ScriptArgs::None {
            args.push(self.random_owner());
        }
        if script.args == ScriptArgs::OwnerAndTtl {
            args.push(TTLS_MS.choose(&mut self.rng).unwrap_or(&TTLS_MS[0]).to_string());
        }
        let depends_on_ttl = script.body.contains("ttl");
        let ttl_unit_ms = if script.body.contains("'ttl'") { 1000 } else { 1 };
        Command { ttl_unit_ms, depends_on_ttl, ..Command::new(args, keys, script.returns_ttl) }
    }

    /// Generates commands that load a script, check that it exists, and run it by its SHA-1.
    fn load_and_evalsha(&mut self) -> Vec<Command> {
        let number = self.rng.random_range(0..SCRIPTS.len());
        let (script, name) = (SCRIPTS[number], self.script_shas[number].clone());
        let plain = |args: [&str; 3]| Command::new(args.map(str::to_owned).to_vec(), Vec::new(), false);
        let mut call = self.eval_command(script);
        call.args[0] = b"EVALSHA".to_vec();
        call.args[1] = name.clone().into_bytes();
        vec![plain(["SCRIPT", "LOAD", script.body]), plain(["SCRIPT", "EXISTS", &name]), call]
    }

    /// Picks a command that is likely to be rejected.
    fn invalid_command(&mut self) -> Command {
        let key = self.random_key();
        let line = *INVALID_COMMANDS.choose(&mut self.rng).unwrap_or(&"");
        let args = line.split(' ').map(|word| if word == "KEY" { key.clone() } else { word.to_owned() }).collect();
        Command::new(args, vec![key], false)
    }

    fn connection_command(&mut self) -> Command {
        let line = *CONNECTION_COMMANDS.choose(&mut self.rng).unwrap_or(&"PING");
        Command::new(line.split(' ').map(str::to_owned).collect(), Vec::new(), false)
    }
}

impl Command {
    pub(super) fn new(args: Vec<String>, keys: Vec<String>, returns_ttl: bool) -> Self {
        Self {
            args: args.into_iter().map(String::into_bytes).collect(),
            keys,
            returns_ttl,
            ttl_unit_ms: 1,
            depends_on_ttl: returns_ttl,
            is_failing_script: false,
            allowed_difference: None,
        }
    }
}
