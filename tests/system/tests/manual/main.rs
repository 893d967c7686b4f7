//! Runs the commands and programs in the manual and in `deploy` verbatim.

mod cluster_cleanup;
mod cluster_dir;
mod cluster_faults;
mod cluster_scenarios;
mod cluster_script;
mod cluster_verdict;
mod curl_sessions;
mod deploy;
mod grpc_page;
mod observe_page;
mod proxies;
mod readme;
mod recipes;
mod redis_page;
mod runbooks;
mod walkthrough;
