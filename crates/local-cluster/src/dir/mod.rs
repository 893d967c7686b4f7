//! A cluster that outlives the process that has started it. Its directory has everything that there is to know:
//!
//! | File | Contents |
//! | --- | --- |
//! | `nodes`, `port`, `variables` | Its size, its first port and the nodes' settings ([`settings`]) |
//! | `faults` | The active faults, one line of JSON each |
//! | `journal` | The changes that verbs have made ([`journal`]) |
//! | `exits`, `node-N.started` | The exits that no verb has requested, and which nodes should be running ([`exits`]) |
//! | `lock` | Nothing. A verb that changes anything holds a lock on this file until the change is in effect |
//! | `node-N`, `node-N.log`, `node-N.pid` | A node's data, log and process id ([`pid_files`]) |
//! | `node-N.faults` | The faults that this node enforces ([`node_faults`]) |

mod exits;
mod journal;
mod leader;
mod pid_files;
mod processes;
mod settings;

use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};

use leasehold_client::ClientOptions;
use leasehold_command_io::exit::Failure;

pub use self::exits::UnrequestedExit;
pub use self::journal::JournalEntry;
use self::settings::Settings;
use crate::faults::{Faults, node_faults};
use crate::files::{self, failure, file_failure};
use crate::node::NodeAddresses;
use crate::process::{POLL_INTERVAL, State};
use crate::variables::{LocalSecret, client_variables};

const DIR_VARIABLE: &str = "LEASEHOLD_LOCAL_DIR";

/// The cluster of `deploy/local/cluster.sh`. Any number of processes may use it at once.
#[derive(Debug)]
pub struct ClusterDir {
    /// Canonical.
    path: PathBuf,
    settings: Settings,
}

impl ClusterDir {
    /// Opens the directory that `LEASEHOLD_LOCAL_DIR` names.
    pub fn from_env() -> Result<Self, Failure> {
        Self::open(&path_from_env()?)
    }

    pub fn open(dir: &Path) -> Result<Self, Failure> {
        let missing = || failure(format!("no cluster in {}; run: cluster.sh up", dir.display()));
        let settings = Settings::load(dir)?.ok_or_else(missing)?;
        Ok(Self { path: dir.canonicalize().map_err(|error| file_failure(dir, &error))?, settings })
    }

    /// Like [`Self::from_env`], but creates the directory if needed. It becomes a cluster only with [`Self::up`].
    pub(crate) fn from_env_or_new(count: Option<u64>) -> Result<Self, Failure> {
        let dir = path_from_env()?;
        let settings = Settings::load(&dir)?.map_or_else(|| Settings::new(count), Ok)?;
        let path = fs::create_dir_all(&dir).and_then(|()| dir.canonicalize());
        Ok(Self { path: path.map_err(|error| file_failure(&dir, &error))?, settings })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the addresses of the nodes, sorted by id.
    pub fn addresses(&self) -> Vec<NodeAddresses> {
        self.ids().into_iter().map(|id| NodeAddresses::from_first_port(self.settings.first_port_of(id))).collect()
    }

    /// Returns the options of a client that uses all nodes, with the cluster's credentials and without discovery.
    pub fn client_options(&self) -> Result<ClientOptions, Failure> {
        let endpoints: Vec<_> = self.addresses().into_iter().map(|node| node.client).collect();
        self.settings.client_options(&endpoints)
    }

    /// Returns the environment variables that point every kind of client at this cluster.
    pub fn client_variables(&self) -> Vec<(&'static str, String)> {
        let secret = self.settings.secret_file().map(|file| LocalSecret::at(file, &self.path));
        let nodes = self.addresses();
        client_variables(&nodes, &nodes[0], secret.as_ref())
    }

    /// Ends all faults, resumes or starts every node, and waits for a leader.
    pub async fn recover(&self) -> Result<(), Failure> {
        self.heal().await?;
        self.revive().await?;
        self.wait_until_up().await.map(drop)
    }

    /// Fails if something outside the nodes keeps them from serving: an active fault, or a port that another process
    /// has taken from a node that is down.
    pub fn ensure_nodes_can_run(&self) -> Result<(), Failure> {
        if !self.faults()?.list().is_empty() {
            return Err(failure("some faults are still active; run: cluster.sh heal"));
        }
        Self::open(&self.path)?.prepare(&self.ids_in(State::Exited)).map(drop)
    }

    pub(crate) fn node_count(&self) -> u64 {
        self.settings.node_count
    }

    pub(crate) fn ids(&self) -> Vec<u64> {
        (1..=self.node_count()).collect()
    }

    pub(crate) fn faults(&self) -> Result<Faults, Failure> {
        let file = self.path.join("faults");
        let text = files::read(&file)?.unwrap_or_default();
        Faults::from_lines(&text).map_err(|line| {
            let file = file.display();
            failure(format!(
                "{file}: this version cannot read the fault {line:?}; delete the file, then run: cluster.sh heal"
            ))
        })
    }

    /// Ends all faults, and returns them.
    pub(crate) async fn heal(&self) -> Result<Faults, Failure> {
        let mut ended = Faults::default();
        let end_all = |active: &Faults| {
            ended = active.clone();
            Ok(Faults::default())
        };
        self.change_faults("heal", end_all).await?;
        Ok(ended)
    }

    /// Replaces the active faults with the result of `change`, and returns that once all nodes enforce it. Only then
    /// does `status` show it. `text` is for the journal.
    pub(crate) async fn change_faults(
        &self,
        text: &str,
        change: impl FnOnce(&Faults) -> Result<Faults, Failure>,
    ) -> Result<Faults, Failure> {
        let _lock = self.lock().await?;
        let active = self.faults()?;
        let faults = change(&active)?;
        let mut followers = Vec::new();
        for (id, process) in self.ids().into_iter().filter_map(|id| Some((id, self.process(id)?))) {
            // A node reads its faults from the path that it was started with.
            if self.start_dir(id)?.is_none_or(|dir| dir == self.path.to_string_lossy()) {
                followers.push((id, process));
            } else if faults != active {
                return Err(failure(format!(
                    "node {id} would ignore this, because its directory was moved; run: cluster.sh restart {id}"
                )));
            }
        }
        let enforce = async {
            node_faults::publish(&self.path, &self.addresses(), &faults)?;
            for (id, process) in followers {
                node_faults::wait_for_ack(&self.path, id, process).await?;
            }
            let lines = faults.to_lines().map_err(|error| Failure::internal(error.to_string()))?;
            files::replace(&self.path.join("faults"), &lines)
        };
        if let Err(failure) = enforce.await {
            node_faults::publish(&self.path, &self.addresses(), &active)?;
            return Err(failure);
        }
        self.record_faults(text, &active, &faults)?;
        Ok(faults)
    }

    /// Waits until no other verb changes the cluster, and records the exits since the last one. Dropping the file lets
    /// the next verb in, as does a crash.
    async fn lock(&self) -> Result<File, Failure> {
        let path = self.path.join("lock");
        let file = File::create(&path).map_err(|error| file_failure(&path, &error))?;
        loop {
            match file.try_lock() {
                Ok(()) => break,
                Err(TryLockError::WouldBlock) => tokio::time::sleep(POLL_INTERVAL).await,
                Err(TryLockError::Error(error)) => return Err(file_failure(&path, &error)),
            }
        }
        self.ensure_no_foreign_nodes()?;
        self.record_exits()?;
        Ok(file)
    }
}

fn path_from_env() -> Result<PathBuf, Failure> {
    let path = std::env::var_os(DIR_VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from);
    path.ok_or_else(|| Failure::usage(format!("{DIR_VARIABLE} is not set: run deploy/local/cluster.sh, which sets it")))
}
