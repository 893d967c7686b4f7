//! Reads and changes limits.

use leasehold_proto::v1;
use leasehold_state_machine::{
    ChangeLimits, Limit, LimitChange, LimitChanged, Limits, NamespaceUse, Operation, Outcome,
};

use super::rights::WHOLE_CLUSTER;
use super::{CallTime, Calls};
use crate::auth::Caller;
use crate::auth::audit::Act;
use crate::error::CallError;
use crate::metrics::limit_use;
use crate::{convert, validate};

impl Calls {
    /// The limits of a namespace or of the whole cluster.
    pub(crate) async fn get_limits(
        &self,
        message: v1::GetLimitsRequest,
        time: CallTime,
        caller: Caller,
    ) -> Result<v1::GetLimitsResponse, CallError> {
        let namespace = validate::namespace_or_all(message.namespace)?;
        let shown = namespace.as_deref().unwrap_or(WHOLE_CLUSTER);
        self.ready_to_read(message.stale, time, &caller, shown).await?;
        drop(self.readable(&caller, shown)?);
        Ok(v1::GetLimitsResponse { limits: self.limits_and_use(namespace.as_deref()).await })
    }

    /// Changes the limits that the request names.
    pub(crate) async fn set_limits(
        &self,
        message: v1::SetLimitsRequest,
        time: CallTime,
        caller: Caller,
    ) -> Result<v1::SetLimitsResponse, CallError> {
        self.check_health()?;
        let namespace = validate::namespace_or_all(message.namespace)?;
        let fixed = self.node.state().cluster_use();
        let changes = validate::limit_changes(&message.changes, namespace.as_deref(), &fixed)?;
        let change = ChangeLimits { namespace: namespace.clone(), changes: changes.clone() };
        let act = self.begin_act(caller, Act::SetLimits(change.clone()));
        let changed = async {
            // Whoever has a token is asked for the role by the log.
            if namespace.is_none() && caller.principal.is_none() {
                self.check_operator(&caller)?;
            }
            match self
                .node
                .submit_for(caller.principal, Operation::ChangeLimits(change), time.deadline())
                .await?
                .certain()?
            {
                Outcome::LimitsChanged(changed) if changed.len() == changes.len() => Ok(changed),
                Outcome::Refused(refusal) => Err(refusal.into()),
                _ => Err(CallError::ForeignOutcome { command: "ChangeLimits" }),
            }
        };
        let changed = changed.await;
        act.end(&changed, |_| "done");
        let changed = changed?;
        // The change is made, so the answer must not fail. Without the barrier it may only count a little less or more.
        let _counted_exactly = self.barrier(time).await;
        let mut limits = self.limits_and_use(namespace.as_deref()).await;
        let answer = |(changed, change): (&LimitChanged, &LimitChange)| {
            let at = limits.iter().position(|info| info.name == changed.limit.name())?;
            let mut limit = std::mem::take(&mut limits[at]);
            // This node may not have applied the change yet, or another one after it.
            (limit.value, limit.own) = (changed.now, namespace.is_some() && change.value.is_some());
            Some(v1::LimitChanged { value_before: changed.before, limit: Some(limit) })
        };
        Ok(v1::SetLimitsResponse { limits: changed.iter().zip(&changes).filter_map(answer).collect() })
    }

    /// All limits by the tables of this node. Without a namespace, those of the cluster follow that nobody can change.
    async fn limits_and_use(&self, namespace: Option<&str>) -> Vec<v1::LimitInfo> {
        let (in_force, defaults, own, fixed) = {
            let state = self.node.state();
            let cluster = state.cluster_limits().clone();
            match namespace {
                None => (cluster, Limits::default(), Vec::new(), state.cluster_use().to_vec()),
                Some(name) => (state.limits(name).into_owned(), cluster, state.own_limits(name), Vec::new()),
            }
        };
        let info = |limit: Limit| {
            convert::namespace_limit(limit, limit.of(&in_force), limit.of(&defaults), own.contains(&limit))
        };
        let mut limits: Vec<v1::LimitInfo> = Limit::ALL.into_iter().map(info).collect();
        let (used, used_by) = match namespace {
            Some(name) => (self.node.state().leases_in(name), String::new()),
            None => {
                let shares = |found: &NamespaceUse| found.leases_max == in_force.leases_max;
                let fullest = limit_use::fullest_namespaces(&self.node, 1, shares).await.pop();
                fullest.map_or((0, String::new()), |found| (found.leases, found.namespace.to_string()))
            }
        };
        if let Some(leases) = limits.iter_mut().find(|info| info.name == Limit::LeasesMax.name()) {
            (leases.used, leases.used_by) = (Some(used), used_by);
        }
        limits.extend(fixed.into_iter().map(convert::cluster_limit));
        limits
    }
}
