//! Random sequences of commands, from a seed.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use super::lines::{CONNECTION, WRONG};
use super::scripts::{Args, FAILING, Keys, SCRIPTS, Script};

/// The words of one command.
pub(crate) type Words = Vec<Vec<u8>>;

/// One thing to do on both sides.
#[derive(Debug, Clone)]
pub(crate) enum Step {
    /// Commands in one write, on one connection.
    Ask { connection: usize, commands: Vec<Command> },
    /// A key of its own is taken for so short that it runs out; then it is gone on both sides.
    RunOut { connection: usize, key: String },
}

/// A command and how its replies compare.
#[derive(Debug, Clone)]
pub(crate) struct Command {
    pub(crate) words: Words,
    pub(crate) keys: Vec<String>,
    /// Numbers in its reply are times.
    pub(crate) tells_time: bool,
    /// What it does depends on the time left.
    pub(crate) heeds_time: bool,
    /// It is a script that ends in an error.
    pub(crate) fails: bool,
}

const KEYS: usize = 4;
const OWNERS: [&str; 7] = ["w1", "w2", "w3", "42", "3.0", "with a space", "ünï©ode"];
/// Far from one another: how long a run takes makes no difference between them.
const TIMES_MS: [u64; 4] = [60_000, 200_000, 900_000, 3_600_000];
const OTHER_TIMES_MS: [u64; 3] = [120_000, 500_000, 2_000_000];
const PIPELINE_MAX: usize = 6;

/// Where the next command comes from.
pub(crate) struct Generator {
    random: StdRng,
    seed: u64,
    connections: usize,
    /// SHA-1 of each of [`SCRIPTS`].
    names: Vec<String>,
    ran_out: usize,
}

impl Generator {
    pub(crate) fn new(seed: u64, connections: usize, names: Vec<String>) -> Self {
        Self { random: StdRng::seed_from_u64(seed), seed, connections, names, ran_out: 0 }
    }

    pub(crate) fn step(&mut self) -> Step {
        let connection = self.random.random_range(0..self.connections);
        if self.random.random_ratio(1, 150) {
            self.ran_out += 1;
            return Step::RunOut { connection, key: format!("d{}-short-{}", self.seed, self.ran_out) };
        }
        if self.random.random_ratio(1, 15) {
            return Step::Ask { connection, commands: self.by_name() };
        }
        if self.random.random_ratio(1, 12) {
            return Step::Ask { connection, commands: self.transaction() };
        }
        if self.random.random_ratio(1, 100) {
            return Step::Ask { connection, commands: self.in_another_database() };
        }
        let commands = if self.random.random_ratio(1, 8) { self.random.random_range(2..=PIPELINE_MAX) } else { 1 };
        Step::Ask { connection, commands: (0..commands).map(|_| self.command()).collect() }
    }

    /// Every key of the run.
    pub(crate) fn keys(&self) -> Vec<String> {
        (0..KEYS).map(|number| format!("d{}-{number}", self.seed)).collect()
    }

    fn command(&mut self) -> Command {
        match self.random.random_range(0..100) {
            0..45 => self.plain(),
            45..85 => self.script(),
            85..92 => self.wrong(),
            _ => self.about_the_connection(),
        }
    }

    /// Commands between `MULTI` and `EXEC`, or `DISCARD`.
    fn transaction(&mut self) -> Vec<Command> {
        let mut commands = vec![self.word("multi")];
        for _ in 0..self.random.random_range(0..4) {
            let command = match self.random.random_range(0..20) {
                0..10 => self.set(),
                10..13 => {
                    let (word, key) = (self.any_case("get"), self.key());
                    Command::new(vec![word, key.clone()], vec![key], false)
                }
                13..18 => self.timeless_script(),
                18 => self.word("ping"),
                _ => self.wrong(),
            };
            commands.push(command);
        }
        let ends = if self.random.random_ratio(1, 5) { "discard" } else { "exec" };
        commands.push(self.word(ends));
        if self.random.random_ratio(1, 4) {
            // As a lock is released without a script.
            let key = self.key();
            let one = |word: &str| Command::new(vec![word.into(), key.clone()], vec![key.clone()], false);
            let (multi, exec) = (self.word("multi"), self.word("exec"));
            commands.extend([one("WATCH"), one("GET"), multi, one("DEL"), exec]);
        }
        commands
    }

    /// A client that does not notice that it was refused its database.
    fn in_another_database(&mut self) -> Vec<Command> {
        let select = |number: &str| Command::new(vec!["SELECT".into(), number.into()], Vec::new(), false);
        vec![select("99"), self.set(), select("0")]
    }

    fn word(&mut self, word: &str) -> Command {
        Command::new(vec![self.any_case(word)], Vec::new(), false)
    }

    fn timeless_script(&mut self) -> Command {
        loop {
            let script = SCRIPTS[self.random.random_range(0..SCRIPTS.len())];
            if !script.body.contains("ttl") {
                return self.call(script);
            }
        }
    }

    fn key(&mut self) -> String {
        format!("d{}-{}", self.seed, self.random.random_range(0..KEYS))
    }

    fn distinct_keys(&mut self, count: usize) -> Vec<String> {
        self.keys().choose_multiple(&mut self.random, count).cloned().collect()
    }

    fn owner(&mut self) -> String {
        // The first ones most often, so that owners match.
        let among = if self.random.random_ratio(4, 5) { 2 } else { OWNERS.len() };
        OWNERS[self.random.random_range(0..among)].to_owned()
    }

    fn any_case(&mut self, word: &str) -> String {
        if self.random.random() { word.to_ascii_uppercase() } else { word.to_ascii_lowercase() }
    }

    fn time_option(&mut self) -> Vec<String> {
        let ms = *TIMES_MS.choose(&mut self.random).unwrap_or(&60_000);
        if self.random.random() {
            vec![self.any_case("px"), ms.to_string()]
        } else {
            vec![self.any_case("ex"), (ms / 1000).to_string()]
        }
    }

    /// `SET … NX` with a time to live.
    fn set(&mut self) -> Command {
        let key = self.key();
        let mut words = vec![self.any_case("set"), key.clone(), self.owner()];
        let (condition, time) = (self.any_case("nx"), self.time_option());
        if self.random.random() {
            words.push(condition);
            words.extend(time);
        } else {
            words.extend(time);
            words.push(condition);
        }
        if self.random.random_ratio(1, 5) {
            words.push(self.any_case("get"));
        }
        Command::new(words, vec![key], false)
    }

    fn plain(&mut self) -> Command {
        let key = self.key();
        let one = |words: Vec<String>| Command::new(words, vec![key.clone()], false);
        match self.random.random_range(0..19) {
            0..4 => self.set(),
            4 => {
                let (set, owner, condition) = (self.any_case("set"), self.owner(), self.any_case("xx"));
                one([vec![set, key.clone(), owner, condition], self.time_option()].concat())
            }
            5 => one(vec![self.any_case("setnx"), key.clone(), self.owner()]),
            6 | 7 => one(vec![self.any_case("get"), key.clone()]),
            8 => one(vec![self.any_case("strlen"), key.clone()]),
            9 => {
                let range = (self.random.random_range(-5..5), self.random.random_range(-5..5));
                one(vec!["GETRANGE".into(), key.clone(), range.0.to_string(), range.1.to_string()])
            }
            10 | 11 => {
                let word = if self.random.random() { "ttl" } else { "pttl" };
                Command::new(vec![self.any_case(word), key.clone()], vec![key.clone()], true)
            }
            12 | 13 => self.expire(key),
            14 => {
                let word = if self.random.random() { "exists" } else { "mget" };
                let keys: Vec<String> = (0..self.random.random_range(1..4)).map(|_| self.key()).collect();
                Command::new([vec![self.any_case(word)], keys.clone()].concat(), keys, false)
            }
            15 => {
                let word = if self.random.random() { "del" } else { "unlink" };
                let count = self.random.random_range(1..3);
                let keys = self.distinct_keys(count);
                Command::new([vec![self.any_case(word)], keys.clone()].concat(), keys, false)
            }
            16 => {
                let ms = *TIMES_MS.choose(&mut self.random).unwrap_or(&60_000);
                let (word, time) = if self.random.random() { ("psetex", ms) } else { ("setex", ms / 1000) };
                one(vec![self.any_case(word), key.clone(), time.to_string(), self.owner()])
            }
            17 => {
                let words = vec![self.any_case("persist"), key.clone()];
                Command { heeds_time: true, ..Command::new(words, vec![key], false) }
            }
            _ => {
                let keys = self.distinct_keys(2);
                let owner = self.owner();
                let pairs = keys.iter().flat_map(|key| [key.clone(), owner.clone()]).collect();
                Command::new([vec!["MSETNX".into()], pairs].concat(), keys, false)
            }
        }
    }

    fn expire(&mut self, key: String) -> Command {
        let ms = *OTHER_TIMES_MS.choose(&mut self.random).unwrap_or(&120_000);
        let mut words = if self.random.random() {
            vec![self.any_case("pexpire"), key.clone(), ms.to_string()]
        } else {
            vec![self.any_case("expire"), key.clone(), (ms / 1000).to_string()]
        };
        match self.random.random_range(0..8) {
            0 => words.push(self.any_case("xx")),
            1 => words.push(self.any_case("gt")),
            2 => words.push(self.any_case("lt")),
            3 => words[2] = "-1".into(),
            4 => words[2] = "0".into(),
            _ => {}
        }
        let conditional = words.len() > 3;
        Command { heeds_time: conditional, ..Command::new(words, vec![key], false) }
    }

    fn script(&mut self) -> Command {
        let fails = self.random.random_ratio(1, 12);
        let among = if fails { FAILING } else { SCRIPTS };
        let script = among[self.random.random_range(0..among.len())];
        Command { fails, ..self.call(script) }
    }

    fn call(&mut self, script: Script) -> Command {
        let count = match script.keys {
            Keys::None => 0,
            Keys::One => 1,
            Keys::OneToThree => self.random.random_range(1..=3),
        };
        let keys = self.distinct_keys(count);
        let mut words = vec!["EVAL".to_owned(), script.body.to_owned(), count.to_string()];
        words.extend(keys.iter().cloned());
        if script.args != Args::None {
            words.push(self.owner());
        }
        if script.args == Args::OwnerAndTime {
            words.push(TIMES_MS.choose(&mut self.random).unwrap_or(&60_000).to_string());
        }
        let heeds_time = script.body.contains("ttl");
        Command { heeds_time, ..Command::new(words, keys, script.tells_time) }
    }

    /// A script that is loaded, is there then, and is run by its name.
    fn by_name(&mut self) -> Vec<Command> {
        let number = self.random.random_range(0..SCRIPTS.len());
        let (script, name) = (SCRIPTS[number], self.names[number].clone());
        let plain = |words: [&str; 3]| Command::new(words.map(str::to_owned).to_vec(), Vec::new(), false);
        let mut call = self.call(script);
        call.words[0] = b"EVALSHA".to_vec();
        call.words[1] = name.clone().into_bytes();
        vec![plain(["SCRIPT", "LOAD", script.body]), plain(["SCRIPT", "EXISTS", &name]), call]
    }

    /// Commands that get an error, most of them.
    fn wrong(&mut self) -> Command {
        let key = self.key();
        let line = *WRONG.choose(&mut self.random).unwrap_or(&"");
        let words = line.split(' ').map(|word| if word == "KEY" { key.clone() } else { word.to_owned() }).collect();
        Command::new(words, vec![key], false)
    }

    fn about_the_connection(&mut self) -> Command {
        let line = *CONNECTION.choose(&mut self.random).unwrap_or(&"PING");
        Command::new(line.split(' ').map(str::to_owned).collect(), Vec::new(), false)
    }
}

impl Command {
    fn new(words: Vec<String>, keys: Vec<String>, tells_time: bool) -> Self {
        Self {
            words: words.into_iter().map(String::into_bytes).collect(),
            keys,
            tells_time,
            heeds_time: tells_time,
            fails: false,
        }
    }
}
