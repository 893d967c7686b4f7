//! The kinds of faults, and the order in which a seed selects them.

use std::time::Duration;

use leasehold_platform::settings::trim_quotes_and_whitespace;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FaultKind {
    Holder(HolderFault),
    DropAcquire,
    DropRelease,
    /// Hits one node, which is the leader or one that the plan selects.
    Node {
        fault: NodeFault,
        is_leader: bool,
    },
    LoseQuorum,
    RestartAll,
    Delay,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HolderFault {
    ForceRelease,
    Freeze,
    Isolate,
    Terminate,
    Kill,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeFault {
    Kill,
    Freeze,
    Isolate,
}

pub(super) const FORCE_RELEASE: FaultKind = FaultKind::Holder(HolderFault::ForceRelease);
pub(super) const ISOLATE_HOLDER: FaultKind = FaultKind::Holder(HolderFault::Isolate);
pub(super) const FREEZE_HOLDER: FaultKind = FaultKind::Holder(HolderFault::Freeze);

const fn node(fault: NodeFault, is_leader: bool) -> FaultKind {
    FaultKind::Node { fault, is_leader }
}

/// Each fault with its name and its description.
pub(super) const FAULTS: [(FaultKind, &str, &str); 16] = [
    (
        FORCE_RELEASE,
        "force-release",
        "Freeze a holder, force-release its lock, and resume it while its successor works",
    ),
    (FREEZE_HOLDER, "freeze-holder", "The same, but wait until its lease has expired"),
    (ISOLATE_HOLDER, "isolate-holder", "Cut off a holder for as long, while it keeps running"),
    (
        FaultKind::Holder(HolderFault::Terminate),
        "term-holder",
        "Send SIGTERM to the main process of a copy that holds a lock",
    ),
    (FaultKind::Holder(HolderFault::Kill), "kill-holder", "Send SIGKILL to all its processes"),
    (FaultKind::DropAcquire, "drop-acquire", "Break a copy's connections just before it receives a grant"),
    (FaultKind::DropRelease, "drop-release", "Break them just before it receives the response to a release"),
    (node(NodeFault::Kill, false), "kill-node", "Send SIGKILL to a node, and start it again"),
    (node(NodeFault::Freeze, false), "freeze-node", "Freeze a node"),
    (node(NodeFault::Isolate, false), "isolate-node", "Cut off a node from the other nodes"),
    (node(NodeFault::Kill, true), "kill-leader", "Send SIGKILL to the leader, and start it again"),
    (node(NodeFault::Freeze, true), "freeze-leader", "Freeze the leader"),
    (node(NodeFault::Isolate, true), "isolate-leader", "Cut off the leader from the other nodes"),
    (FaultKind::LoseQuorum, "lose-quorum", "Kill just enough nodes to lose the quorum, and start them again"),
    (FaultKind::RestartAll, "restart-all", "Restart all nodes in turn, as for an upgrade"),
    (FaultKind::Delay, "delay", "Delay all traffic by up to 100 ms"),
];

impl FaultKind {
    pub(super) fn name(self) -> &'static str {
        FAULTS.iter().find(|(kind, ..)| *kind == self).map_or("", |(_, name, _)| name)
    }

    pub(super) fn is_aimed_at_holder(self) -> bool {
        matches!(self, Self::Holder(_) | Self::DropAcquire | Self::DropRelease)
    }

    /// Returns whether the fault only pauses a holder, which then resumes without its lock.
    pub(super) fn is_freeze(self) -> bool {
        [FORCE_RELEASE, FREEZE_HOLDER].contains(&self)
    }

    pub(super) fn causes_takeover(self) -> bool {
        self.is_freeze() || self == ISOLATE_HOLDER
    }

    /// Returns whether the takeover must wait for the end of the holder's lease.
    pub(super) fn needs_expiry(self) -> bool {
        self.causes_takeover() && self != FORCE_RELEASE
    }
}

/// The selected faults, in the order of [`FAULTS`], so that their order on the command line does not change the plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FaultSet(pub(super) Vec<FaultKind>);

impl FaultSet {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let text = trim_quotes_and_whitespace(text).to_lowercase().replace('_', "-");
        let words: Vec<&str> = text.split([',', ' ']).filter(|word| !word.is_empty()).collect();
        if words == ["none"] {
            return Ok(Self(Vec::new()));
        }
        let selects = |word: &str, kind: FaultKind| {
            ["all", kind.name(), if kind.is_aimed_at_holder() { "holder" } else { "cluster" }].contains(&word)
        };
        let kinds = FAULTS.map(|(kind, ..)| kind);
        let unknown = words.iter().find(|word| !kinds.iter().any(|kind| selects(word, *kind)));
        if let Some(word) = unknown.or(words.is_empty().then_some(&"")) {
            let names = FAULTS.map(|(_, name, _)| name).join(", ");
            return Err(format!("{word:?} is not a fault: use none, or a list of all, holder, cluster, {names}"));
        }
        Ok(Self(kinds.into_iter().filter(|kind| words.iter().any(|word| selects(word, *kind))).collect()))
    }

    pub(super) fn has(&self, kind: FaultKind) -> bool {
        self.0.contains(&kind)
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Step {
    pub(super) kind: FaultKind,
    /// The time without a fault before this one.
    pub(super) pause: Duration,
    /// From 0 to 1: the moment within a hold, or the size of a delay.
    pub(super) fraction: f64,
    /// From 0 to 1: the moment at which a frozen holder resumes.
    pub(super) resumption: f64,
    pub(super) node: u64,
    /// How long a fault in the cluster lasts.
    pub(super) duration: Duration,
}

/// Returns the plan for a seed, which is endless unless `kinds` is empty. Each round has every fault once, in random order.
/// A frozen holder finds the most bugs, so that fault comes first and is repeated at every third step.
pub(super) fn plan(seed: u64, nodes: u64, kinds: impl Iterator<Item = FaultKind>) -> impl Iterator<Item = Step> {
    /// Multiples of these, modulo 1, are spread evenly over the unit square however few there are (the R2 sequence).
    const STRIDES: [f64; 2] = [0.754_877_666_246_693, 0.569_840_290_998_053];
    let mut rng = StdRng::seed_from_u64(seed);
    let (freezes, others): (Vec<_>, Vec<_>) = kinds.partition(|kind| kind.is_freeze());
    let (mut round, mut moments) = (Vec::new(), rng.random::<[f64; 2]>());
    (0..).map_while(move |index: u64| {
        if round.is_empty() {
            round.clone_from(&others);
            round.shuffle(&mut rng);
        }
        let freeze = freezes.first().copied().filter(|_| index.is_multiple_of(3) || others.is_empty());
        if freeze.is_some() {
            moments = [0, 1].map(|axis| (moments[axis] + STRIDES[axis]).fract());
        }
        Some(Step {
            kind: freeze.or_else(|| round.pop())?,
            pause: Duration::from_millis(rng.random_range(200..800)),
            fraction: freeze.map_or_else(|| rng.random(), |_| moments[0]),
            resumption: moments[1],
            node: rng.random_range(1..=nodes),
            duration: Duration::from_millis(rng.random_range(500..3_000)),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_fixes_plan_which_contains_every_selected_fault() {
        let all = || FAULTS.into_iter().map(|(kind, ..)| kind).filter(|kind| *kind != FORCE_RELEASE);
        let steps = |seed| plan(seed, 3, all()).take(21).collect::<Vec<_>>();
        assert_eq!(steps(7), steps(7));
        assert_ne!(steps(7), steps(8));
        assert!(all().all(|kind| steps(7).iter().any(|step| step.kind == kind)));
        for kind in [FORCE_RELEASE, FREEZE_HOLDER, FaultKind::Delay] {
            assert_eq!(plan(7, 3, [kind].into_iter()).take(9).filter(|step| step.kind == kind).count(), 9);
        }
        assert_eq!(plan(7, 3, std::iter::empty()).next(), None);
    }

    #[test]
    fn fault_list_accepts_groups_spaces_and_any_letter_case() {
        assert_eq!(FaultSet::parse("'Holder, cluster'"), FaultSet::parse("all"));
        assert_eq!(FaultSet::parse("delay FREEZE_HOLDER").unwrap().0, [FREEZE_HOLDER, FaultKind::Delay]);
        assert_eq!(FaultSet::parse(" None").unwrap().0, []);
        for text in ["", "delay,freeze", "none,delay"] {
            assert!(FaultSet::parse(text).unwrap_err().contains("is not a fault: use none, or a list"), "{text}");
        }
    }
}
