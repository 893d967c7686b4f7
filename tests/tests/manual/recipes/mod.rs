//! docs/recipes.md and docs/http.md: what they show is run as it stands, by real nodes and processes.

mod cron;
mod deploy;
mod host;
mod leader;
mod migrations;
mod minimal_clients;
mod page;
mod schedulers;
