//! Lists and changes the records of moves from and to a Redis (M130).

use std::num::NonZeroU64;
use std::time::Duration;

use leasehold_consensus::time_to_counter;
use leasehold_proto::v1;
use leasehold_state_machine::{Operation, Outcome, OwningSide, RedisMove, Role, SetRedisMove};

use super::AdminCalls;
use crate::auth::ClientContext;
use crate::auth::audit::AuditAction;
use crate::calls::context::{ALL_NAMESPACES, CallTiming};
use crate::error::{CallError, CallResult};
use crate::validate;

impl AdminCalls {
    pub(crate) async fn list_redis_moves(
        &self,
        message: v1::ListRedisMovesRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::ListRedisMovesResponse> {
        self.context.prepare_read(message.stale, time, &client, ALL_NAMESPACES).await?;
        let state = self.context.state();
        client.check_authenticated(&state)?;
        let is_readable = |record: &&RedisMove| client.check_role(&state, Role::Read, &record.namespace).is_ok();
        let moves = state.redis_moves().iter().filter(is_readable).map(to_message).collect();
        Ok(v1::ListRedisMovesResponse { moves, level: state.level() })
    }

    pub(crate) async fn set_redis_move(
        &self,
        message: v1::SetRedisMoveRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::SetRedisMoveResponse> {
        self.change_redis_move(message, false, time, client).await
    }

    pub(crate) async fn finish_redis_move(
        &self,
        message: v1::SetRedisMoveRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::SetRedisMoveResponse> {
        self.change_redis_move(message, true, time, client).await
    }

    async fn change_redis_move(
        &self,
        message: v1::SetRedisMoveRequest,
        finishes: bool,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::SetRedisMoveResponse> {
        self.context.check_health()?;
        let mut record = from_message(message.record.ok_or_else(|| CallError::invalid("record", "is required"))?)?;
        if finishes {
            if !record.is_serving() {
                return Err(CallError::invalid("record", "must be open, and name the cluster as the owner"));
            }
            record.owner = OwningSide::Finished;
        }
        let token_min = NonZeroU64::new(message.token_min);
        let audit = self.context.begin_audit(client, AuditAction::SetRedisMove(record.clone(), token_min));
        let changed = async {
            self.context.check_may_administer(&client, &record.namespace)?;
            let change = SetRedisMove { record, previous_version: message.previous_version };
            self.submit_for_move(Operation::SetRedisMove(Box::new(change)), time, &client).await?;
            if let Some(token_min) = token_min {
                // The clock bounds the value, so that no client can use up the tokens or put them ahead of M86.
                let minimum =
                    token_min.get().min(time_to_counter(Duration::from_millis(self.context.node().unix_ms())));
                self.submit_for_move(Operation::RaiseTokens { minimum }, time, &client).await?;
            }
            Ok(v1::SetRedisMoveResponse {})
        };
        audit.finish(changed.await, |_| "done")
    }

    async fn submit_for_move(&self, operation: Operation, time: CallTiming, client: &ClientContext) -> CallResult<()> {
        match self.context.submit_audited(client, operation, time.deadline()).await?.into_certain()? {
            Outcome::Done => Ok(()),
            other => Err(CallError::from_outcome(other, "SetRedisMove")),
        }
    }
}

fn to_message(record: &RedisMove) -> v1::RedisMove {
    let RedisMove { namespace, user, version, owner, is_closed, details } = record.clone();
    let closed_reason = if is_closed { RedisMove::describe_closure(&namespace, owner) } else { String::new() };
    let owner = match owner {
        OwningSide::Unknown => v1::OwningSide::Unspecified,
        OwningSide::Redis => v1::OwningSide::Redis,
        OwningSide::Cluster | OwningSide::Finished => v1::OwningSide::Cluster,
    };
    v1::RedisMove { namespace, user, version, owner: owner.into(), closed: is_closed, details, closed_reason }
}

fn from_message(message: v1::RedisMove) -> CallResult<RedisMove> {
    let owner = match message.owner() {
        v1::OwningSide::Unspecified => return Err(CallError::invalid("owner", "is required")),
        v1::OwningSide::Redis => OwningSide::Redis,
        v1::OwningSide::Cluster => OwningSide::Cluster,
    };
    let v1::RedisMove { namespace, user, version, closed, details, .. } = message;
    Ok(RedisMove { namespace: validate::namespace(namespace)?, user, version, owner, is_closed: closed, details })
}
