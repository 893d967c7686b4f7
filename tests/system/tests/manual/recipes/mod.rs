//! Runs the examples in docs/recipes.md and docs/http.md verbatim, with real nodes and processes.

mod ci;
mod cron;
mod deploy;
mod deploy_queue;
mod gpu_pool;
pub(crate) mod host;
mod leader;
mod metrics;
mod migrations;
mod minimal_clients;
mod page;
mod schedulers;
mod signals;
