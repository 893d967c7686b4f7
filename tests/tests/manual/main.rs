//! The commands and programs of the manual and of `deploy`, run unchanged.

mod cluster_script;
mod deploy;
mod readme;
mod recipes;
mod redis_page;
mod runbooks;
mod walkthrough;
