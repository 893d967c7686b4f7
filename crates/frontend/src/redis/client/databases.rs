//! `SELECT`. Database 0 is the credential's default namespace, and a replicated map assigns namespaces to the others.
//!
//! Two clients that selected the same database must never acquire locks in different namespaces. A connection therefore
//! keeps the namespace that it selected, and its commands are rejected once the map has changed.

use std::sync::Arc;

use leasehold_redis_semantics::{Command, CommandRejection, Reply};
use leasehold_state_machine::REDIS_DATABASE_MAX;

use super::super::accounts::Account;
use super::super::errors::{CommandError, Result};
use super::super::execute::CommandContext;
use super::super::server::RedisServer;
use super::{CommandResponse, RedisClient};

const REJECTION_KIND: &str = "another_database";

impl RedisClient {
    pub(super) async fn handle_select(
        &mut self,
        server: &RedisServer,
        account: &Account,
        database: i32,
    ) -> Result<CommandResponse> {
        self.rejected_database = Some(database);
        // StackExchange.Redis repeats `SELECT` after every script, so that must not cost a read barrier.
        let is_selected = database == account.database && account.has_current_mapping(&server.call_context);
        if !is_selected {
            if can_be_mapped(database)
                && let Err(error) = server.call_context.read_barrier(self.call_timing(server)).await
            {
                // A client that ignores the error would otherwise keep a connection that rejects all key commands.
                return Ok(CommandResponse {
                    closes_connection: true,
                    ..CommandError::from(error).to_reply(false).into()
                });
            }
            let selected = account.with_database(&server.call_context, database).ok_or_else(|| {
                let problem = format!("DB index is out of range: {}", explain_rejection(database));
                if can_be_mapped(database) {
                    CommandRejection::new(REJECTION_KIND, problem)
                } else {
                    CommandRejection::as_in_redis(REJECTION_KIND, problem)
                }
            })?;
            self.set_account(Arc::new(selected));
        }
        self.rejected_database = None;
        Ok(Reply::ok().into())
    }

    /// Switches to a newly authenticated account. The selected database is kept if the account may use its namespace.
    pub(super) fn change_credential(&mut self, server: &RedisServer, mut account: Arc<Account>) {
        if let Some(previous) = self.account.as_ref().filter(|previous| previous.database != 0) {
            match account.with_database(&server.call_context, previous.database) {
                Some(selected) if selected.namespace == previous.namespace => account = Arc::new(selected),
                _ => self.rejected_database = self.rejected_database.or(Some(previous.database)),
            }
        }
        self.set_account(account);
    }

    fn set_account(&mut self, account: Arc<Account>) {
        if self.account.as_ref() != Some(&account) {
            // In another namespace, the watched keys refer to different locks.
            self.transactions.invalidate_watches();
        }
        self.account = Some(account);
    }

    /// Rejects key commands after a failed `SELECT`, so that a client that ignored the error does not share the locks
    /// of another database. Also rejects a change of database inside a transaction.
    pub(super) fn check_database(&self, command: &Command) -> Result<()> {
        let changes_in_transaction = |database| {
            let current = self.account.as_ref().map_or(0, |account| account.database);
            database != current && self.transactions.should_queue(command)
        };
        let is_rejected_select = match command {
            Command::Select => changes_in_transaction(0),
            Command::SelectNonZero(database) => changes_in_transaction(*database),
            _ => false,
        };
        if is_rejected_select {
            let problem = "a transaction cannot change the database: send SELECT before MULTI";
            return Err(CommandError::rejected(REJECTION_KIND, problem));
        }
        match self.rejected_database {
            Some(database) if !command.keys().is_empty() => Err(CommandError::rejected(
                REJECTION_KIND,
                format_args!(
                    "this connection selected database {database}, so nothing was done: {}",
                    explain_rejection(database)
                ),
            )),
            _ => Ok(()),
        }
    }
}

/// Rejects a command if its database has been unmapped or remapped since `SELECT`.
pub(super) fn check_mapping(server: &RedisServer, account: &Account) -> Result<()> {
    if account.has_current_mapping(&server.call_context) {
        return Ok(());
    }
    let Account { database, namespace, .. } = account;
    let problem = format!(
        "database {database} is no longer mapped to the namespace '{namespace}': reconnect, or restore the mapping \
         with `leasehold redis map {database} {namespace}`"
    );
    Err(CommandError::rejected(REJECTION_KIND, problem))
}

/// Repeats [`check_mapping`] once this node has applied an acquire, because it may have been lagging at the first
/// check. From then on, the new lease prevents the mapping from being removed (M112).
pub(super) async fn confirm_mapping(context: &CommandContext<'_>) -> Result<()> {
    let call_context = &context.server.call_context;
    call_context.node().wait_for_own_writes(context.timing.deadline()).await;
    if call_context.node().has_unapplied_writes() {
        call_context.read_barrier(context.timing).await?;
    }
    check_mapping(context.server, context.account)
}

fn can_be_mapped(database: i32) -> bool {
    u32::try_from(database).is_ok_and(|database| (1..=REDIS_DATABASE_MAX).contains(&database))
}

/// The text is the same whether or not the database is mapped, so that it reveals nothing about other namespaces.
fn explain_rejection(database: i32) -> String {
    if !can_be_mapped(database) {
        return format!("databases are numbered from 0 to {REDIS_DATABASE_MAX}");
    }
    format!(
        "database {database} is not mapped to a namespace that this client may use. Configure the client for \
         database 0, which is its own namespace. A number serves only one namespace, so for any other, \
         find a free one with `leasehold redis databases`, run `leasehold redis map NUMBER NAMESPACE`, and reconnect"
    )
}
