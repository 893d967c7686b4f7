//! Finds items whose deadline has passed.

use super::deadlines::ExpiryItem;
use super::schema::Tables;
use crate::{LeaseId, LogTime};

impl Tables {
    /// Returns the first item that is due at `now`, reindexing any renewed items ahead of it.
    pub(crate) fn first_due_item(&mut self, now: LogTime) -> Option<ExpiryItem> {
        while self.deadlines.earliest().is_some_and(|earliest| earliest < now) {
            let (deadline, item) = self.deadlines.first()?;
            if !self.reindex(deadline, item) {
                return Some(item);
            }
        }
        None
    }

    /// Reindexes renewed items until the first deadline of each queue is either real, or not before `end`.
    ///
    /// An outdated deadline may remain behind a real one. It cannot become the earliest until an entry has ended or
    /// renewed that item, and the entry calls this again.
    pub(crate) fn reindex_renewed_items_before(&mut self, end: LogTime) {
        loop {
            let mut firsts = self.deadlines.first_renewables_before(end).into_iter().flatten();
            if !firsts.any(|(deadline, item)| self.reindex(deadline, item)) {
                return;
            }
        }
    }

    /// Moves an item from `old_deadline` to its current deadline if it was renewed. Returns whether it moved.
    fn reindex(&mut self, old_deadline: LogTime, item: ExpiryItem) -> bool {
        let (deadline, indexed_deadline) = match item {
            ExpiryItem::Lease(high, low) => {
                let id = LeaseId(u128::from(high) << 64 | u128::from(low));
                let lease = self.leases.get_mut(&id).expect("a lease with a deadline exists");
                (lease.deadline, &mut lease.indexed_deadline)
            }
            ExpiryItem::ClientInstance(client) => {
                let instance = self.requests.instance_mut(client).expect("an instance with a deadline exists");
                (instance.retain_until, &mut instance.indexed_deadline)
            }
            ExpiryItem::Waiter(_) | ExpiryItem::Request(_) | ExpiryItem::LockDelay(_) | ExpiryItem::Reservation(_) => {
                return false;
            }
        };
        *indexed_deadline = deadline;
        self.deadlines.reschedule(Some(old_deadline), Some(deadline), item);
        deadline != old_deadline
    }
}
