//! Who may use a simulated cluster changes all the time, in the middle of all faults: somebody with the secret lets
//! clients in, changes their tokens, takes them away, and has everybody need one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use leasehold_client::{
    AccessChange, AccessRole, CancellationToken, ClientOptions, DropOldAccess, RequireAccess, RevokeAccess,
    RotateAccess,
};
use leasehold_platform::token::AccessToken;
use rand::Rng;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use turmoil::Sim;

use super::clock::HostClock;
use super::host::endpoint;
use super::net;
use super::outcast::{self, Outcast};
use super::stage::Stage;
use super::world::NODES;
use crate::callers::{grant, insist};

/// Between two changes, in ms.
const PAUSE_MS: Range<u64> = 50..1_200;
/// For so long before and after the end of a token somebody else uses it, too.
const GOES_ON: Duration = Duration::from_millis(300);

/// Name of the host.
pub(super) const NAME: &str = "admin";

/// One kind of change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CallerChange {
    /// A client was let in.
    LetIn,
    /// It got another token, or lost the older one.
    Rotated,
    /// It was revoked.
    Revoked,
    /// From then on everybody needed a token.
    Required,
    /// Nobody needed one any more.
    Optional,
}

/// A client that has a token.
#[derive(Clone)]
struct Caller {
    number: u32,
    name: String,
    /// What its client reads.
    file: PathBuf,
    token: AccessToken,
}

/// Makes the changes. Cheap enough to clone.
#[derive(Clone)]
pub(super) struct Admin {
    random: StdRng,
    options: ClientOptions,
    stage: Stage,
    stop: CancellationToken,
    callers: Vec<Caller>,
    outcast: Outcast,
    is_required: bool,
    made: Arc<Mutex<BTreeMap<CallerChange, u64>>>,
}

impl Admin {
    /// For so many clients, of which one has no token. Their files lie in this folder.
    pub(super) fn new(mut random: StdRng, clients: u32, folder: &Path, stage: Stage, stop: CancellationToken) -> Self {
        let unnamed = (clients > 1).then(|| random.random_range(0..clients));
        let caller = |number: u32| {
            let file = folder.join(format!("token-{number}"));
            Caller { number, name: format!("client-{number}"), file, token: AccessToken::generate() }
        };
        let callers: Vec<Caller> = (0..clients).filter(|number| Some(*number) != unnamed).map(caller).collect();
        let mut options = ClientOptions::new((1..=NODES).map(endpoint));
        options.clock = HostClock { offset: Duration::ZERO, fast_ppm: 0, is_right: false, wall_error_s: 0 }.of_client();
        options.dialer = net::dialer();
        options.connect_timeout = Duration::from_secs(1);
        options.call_timeout = Duration::from_secs(2);
        let (outcast, made) = (Outcast::default(), Arc::default());
        let admin = Self { random, options, stage, stop, callers, outcast, is_required: false, made };
        admin.callers.iter().for_each(|caller| admin.hand_out(caller));
        admin
    }

    /// The file with the token of a client, if it has one.
    pub(super) fn token_file(&self, number: u32) -> Option<PathBuf> {
        self.callers.iter().find(|caller| caller.number == number).map(|caller| caller.file.clone())
    }

    /// How many changes of each kind were made.
    pub(super) fn made(&self) -> BTreeMap<CallerChange, u64> {
        self.made.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The hosts of the one who makes the changes, and of the one who does not heed them.
    pub(super) fn move_in(&self, sim: &mut Sim<'_>) {
        let admin = self.clone();
        sim.host(NAME, move || admin.clone().run());
        let (outcast, options, stage) = (self.outcast.clone(), self.options.clone(), self.stage.clone());
        sim.host(outcast::NAME, move || outcast.clone().run(options.clone(), stage.clone()));
    }

    async fn run(mut self) -> turmoil::Result {
        let stop = self.stop.clone();
        stop.run_until_cancelled(Box::pin(self.work())).await;
        Ok(())
    }

    async fn work(&mut self) {
        for at in 0..self.callers.len() {
            self.let_in(at).await;
        }
        loop {
            self.pause().await;
            let at = self.random.random_range(0..self.callers.len());
            match self.random.random_range(0..8) {
                0..4 => {
                    self.revoke(at).await;
                    self.pause().await;
                    self.let_in(at).await;
                }
                4..6 => self.rotate(at).await,
                _ => self.require(!self.is_required).await,
            }
        }
    }

    async fn pause(&mut self) {
        sleep(Duration::from_millis(self.random.random_range(PAUSE_MS))).await;
    }

    fn hand_out(&self, caller: &Caller) {
        if let Err(error) = std::fs::write(&caller.file, caller.token.text()) {
            self.stage.violation(format!("the token of {} cannot be written: {error}", caller.name));
        }
    }

    async fn let_in(&mut self, at: usize) {
        let role = if self.random.random_ratio(1, 3) { AccessRole::Admin } else { AccessRole::Use };
        let Caller { name, token, .. } = &self.callers[at];
        self.make(grant(name, token, role), CallerChange::LetIn).await;
        self.hand_out(&self.callers[at]);
    }

    async fn revoke(&mut self, at: usize) {
        let Caller { name, token, .. } = self.callers[at].clone();
        self.end(&token, AccessChange::Revoke(RevokeAccess { name }), CallerChange::Revoked).await;
        // With the same token it is another caller all the same.
        if self.random.random_ratio(3, 4) {
            self.callers[at].token = AccessToken::generate();
        }
    }

    async fn rotate(&mut self, at: usize) {
        let (name, new) = (self.callers[at].name.clone(), AccessToken::generate());
        let rotate = RotateAccess { name: name.clone(), token_sha256: new.sha256().to_vec() };
        self.make(AccessChange::Rotate(rotate), CallerChange::Rotated).await;
        let old = std::mem::replace(&mut self.callers[at].token, new);
        self.hand_out(&self.callers[at]);
        self.pause().await;
        self.end(&old, AccessChange::DropOld(DropOldAccess { name }), CallerChange::Rotated).await;
    }

    /// Nobody needs a token before all nodes say that they take nothing in plaintext, and some may be down.
    async fn require(&mut self, on: bool) {
        let kind = if on { CallerChange::Required } else { CallerChange::Optional };
        if self.make(AccessChange::Require(RequireAccess { on, dry_run: false }), kind).await {
            self.is_required = on;
        }
    }

    /// Returns false if the change is refused.
    async fn make(&self, change: AccessChange, kind: CallerChange) -> bool {
        self.stage.note(format_args!("callers: {kind:?} begins"));
        let made = insist(&self.options, change).await;
        self.stage.note(format_args!("callers: {kind:?}: {made:?}"));
        match &made {
            Ok(()) => *self.made.lock().unwrap_or_else(PoisonError::into_inner).entry(kind).or_default() += 1,
            Err(_) if kind == CallerChange::Required => {}
            Err(why) => self.stage.violation(format!("{kind:?} is refused: {why}")),
        }
        made.is_ok()
    }

    /// Ends a token, with which somebody goes on.
    async fn end(&self, token: &AccessToken, change: AccessChange, kind: CallerChange) {
        self.outcast.take(Some(token.clone()));
        sleep(GOES_ON).await;
        self.make(change, kind).await;
        sleep(GOES_ON).await;
        self.outcast.take(None);
    }
}
