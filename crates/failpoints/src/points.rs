//! The list of all failpoints. A test checks it against the source code.

/// The faults that a failpoint supports in addition to abort, delay and pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// No additional faults.
    Plain,
    /// Can return an error.
    Fallible,
    /// Can skip the step.
    Skippable,
    /// Can return an error or skip the step.
    FallibleSkippable,
}

/// The name and kind of a failpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Failpoint {
    /// `area::step::before` or `area::step::after`.
    pub name: &'static str,
    /// The faults that this failpoint supports.
    pub kind: Kind,
}

const fn plain(name: &'static str) -> Failpoint {
    Failpoint { name, kind: Kind::Plain }
}

const fn fallible(name: &'static str) -> Failpoint {
    Failpoint { name, kind: Kind::Fallible }
}

const fn skippable(name: &'static str) -> Failpoint {
    Failpoint { name, kind: Kind::Skippable }
}

const fn fallible_skippable(name: &'static str) -> Failpoint {
    Failpoint { name, kind: Kind::FallibleSkippable }
}

/// All failpoints.
#[rustfmt::skip]
pub const POINTS: &[Failpoint] = &[
    // Small files that are replaced atomically: the identity and the log format.
    fallible("record::create::before"),
    fallible("record::write::before"),
    fallible("record::write::after"),
    fallible_skippable("record::sync::before"),
    fallible("record::sync::after"),
    fallible("record::rename::before"),
    fallible("record::rename::after"),
    fallible_skippable("folder::sync::before"),
    fallible("folder::sync::after"),
    // Node identity and cluster bootstrap.
    fallible("identity::create::before"),
    fallible("identity::create::after"),
    fallible("identity::join::before"),
    fallible("identity::join::after"),
    fallible("identity::rename::before"),
    fallible("identity::rename::after"),
    // Membership changes and cluster formation.
    plain("membership::learner::after"),
    plain("membership::joint::after"),
    plain("formation::ask::before"),
    plain("formation::record::after"),
    plain("formation::initialize::before"),
    plain("formation::initialize::after"),
    // The Raft log and the vote.
    fallible("log::create::before"),
    fallible("log::create::after"),
    fallible("log::open::before"),
    fallible("log::open::after"),
    fallible("vote::save::before"),
    fallible("vote::sync::before"),
    fallible("vote::save::after"),
    fallible("log::append::before"),
    fallible("log::append::after"),
    skippable("log::flush::before"),
    fallible_skippable("log::sync::before"),
    fallible("log::sync::after"),
    fallible("log::mark::before"),
    fallible("log::mark::after"),
    fallible("mark::write::before"),
    fallible_skippable("mark::sync::before"),
    fallible("mark::sync::after"),
    fallible("log::commit::before"),
    fallible("log::commit::after"),
    fallible("log::truncate::before"),
    fallible("log::cut::after"),
    fallible("log::truncate::after"),
    fallible("log::purge::before"),
    fallible("log::purge::after"),
    // Proposing and applying entries.
    plain("propose::entry::before"),
    plain("propose::entry::after"),
    fallible("apply::entry::before"),
    fallible("apply::entry::after"),
    plain("apply::answer::after"),
    plain("acquire::submit::before"),
    plain("grant::answer::before"),
    // The checkpoint.
    fallible("checkpoint::open::before"),
    fallible("checkpoint::open::after"),
    fallible("checkpoint::take::before"),
    fallible("checkpoint::take::after"),
    fallible("checkpoint::batch::before"),
    fallible("checkpoint::batch::after"),
    fallible_skippable("checkpoint::flush::before"),
    fallible("checkpoint::flush::after"),
    fallible("checkpoint::replace::before"),
    fallible("checkpoint::replacing::after"),
    fallible("checkpoint::replaced::before"),
    fallible("checkpoint::replace::after"),
    fallible("checkpoint::discard::before"),
    fallible("checkpoint::discard::after"),
    fallible("checkpoint::swap::before"),
    fallible("checkpoint::set_aside::after"),
    fallible("checkpoint::swap::after"),
    // Checkpoint deferral. Skipping a direct write defers it, and skipping the delay flushes the backlog.
    skippable("checkpoint::direct::before"),
    fallible("checkpoint::direct::after"),
    fallible("checkpoint::defer::after"),
    skippable("install::direct::before"),
    skippable("backlog::delay::before"),
    // Building, receiving and installing snapshots.
    fallible("snapshot::build::before"),
    fallible("snapshot::build::after"),
    fallible("snapshot::create::before"),
    fallible("snapshot::create::after"),
    fallible("snapshot::row::before"),
    fallible("snapshot::end::before"),
    fallible_skippable("snapshot::sync::before"),
    fallible("snapshot::sync::after"),
    fallible("snapshot::rename::before"),
    fallible("snapshot::rename::after"),
    fallible("snapshot::remove::before"),
    fallible("snapshot::remove::after"),
    fallible("snapshot::left_over::before"),
    fallible("snapshot::load::before"),
    fallible("receive::chunk::before"),
    fallible("receive::chunk::after"),
    fallible("receive::check::before"),
    fallible("receive::check::after"),
    fallible("install::snapshot::before"),
    fallible("install::load::before"),
    fallible("install::load::after"),
    fallible("install::checkpoint::after"),
    plain("install::tables::before"),
    plain("install::tables::after"),
    fallible("install::snapshot::after"),
    // Recovery at startup, and graceful shutdown.
    fallible("recovery::lock::after"),
    fallible("recovery::log::after"),
    fallible("recovery::snapshot::after"),
    fallible("recovery::checkpoint::after"),
    fallible("recovery::install::before"),
    fallible("recovery::install::after"),
    fallible("recovery::purge::before"),
    fallible("recovery::purge::after"),
    plain("stop::checkpoint::before"),
    plain("stop::log::before"),
    plain("stop::log::after"),
    // Peer RPCs.
    plain("peer_append::send::before"),
    plain("peer_append::answer::before"),
    plain("peer_append::answer::after"),
    plain("peer_vote::send::before"),
    plain("peer_vote::answer::before"),
    plain("peer_vote::answer::after"),
    plain("peer_forward::send::before"),
    plain("peer_forward::answer::before"),
    plain("peer_forward::answer::after"),
    plain("peer_snapshot::send::before"),
    plain("peer_snapshot::chunk::before"),
    plain("peer_snapshot::answer::before"),
    plain("peer_snapshot::answer::after"),
    plain("peer_read_index::answer::before"),
];

/// Returns the index of a failpoint in [`POINTS`]. The macro calls this at compile time, so a name that is unlisted or
/// listed with a different kind is a compile error.
#[must_use]
pub const fn index_of(name: &str, kind: Kind) -> usize {
    let mut index = 0;
    while index < POINTS.len() {
        if bytes_equal(POINTS[index].name.as_bytes(), name.as_bytes()) {
            assert!(POINTS[index].kind as u8 == kind as u8, "POINTS lists this failpoint as another kind");
            return index;
        }
        index += 1;
    }
    panic!("POINTS does not list this failpoint")
}

const fn bytes_equal(a: &[u8], b: &[u8]) -> bool {
    let mut index = 0;
    while index < a.len() && index < b.len() && a[index] == b[index] {
        index += 1;
    }
    index == a.len() && index == b.len()
}
