//! The commands and programs of the manual and of `deploy`, run unchanged.

mod deploy;
mod readme;
mod recipes;
mod redis_page;
mod runbooks;
mod script;
mod walkthrough;
