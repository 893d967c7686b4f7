//! Finds items whose deadline has passed.

use super::deadlines::ExpiryItem;
use super::schema::Tables;
use crate::{LeaseId, LogTime};

impl Tables {
    /// Returns the first item that is due at `now`, reindexing any renewed items ahead of it.
    pub(crate) fn first_due_item(&mut self, now: LogTime) -> Option<ExpiryItem> {
        while self.deadlines.earliest().is_some_and(|earliest| earliest < now) {
            if !self.reindex_first_item() {
                return self.deadlines.first().map(|(_, item)| item);
            }
        }
        None
    }

    /// Moves the first item to its current deadline if it was renewed. Returns whether it moved.
    fn reindex_first_item(&mut self) -> bool {
        let Some((old_deadline, item)) = self.deadlines.first() else { return false };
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
