//! docs/recipes.md and docs/http.md: what they show is run as it stands, by real nodes and processes.

mod client_page;
mod cron;
mod deploy;
mod host;
mod leader;
mod migrations;
mod page;
mod schedulers;
