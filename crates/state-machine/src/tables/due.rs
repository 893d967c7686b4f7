//! Finds what is due.

use super::deadlines::ExpiryItem;
use super::schema::Tables;
use crate::{LeaseId, LogTime};

impl Tables {
    /// The first item that is due at `now`. Renewed items before it get their new place in the index.
    pub(crate) fn first_due(&mut self, now: LogTime) -> Option<ExpiryItem> {
        while self.deadlines.earliest().is_some_and(|earliest| earliest < now) {
            if !self.reindex_first() {
                return self.deadlines.first().map(|(_, item)| item);
            }
        }
        None
    }

    /// Moves the first item of the index if it was renewed, and returns whether it was.
    fn reindex_first(&mut self) -> bool {
        let Some((old_deadline, item)) = self.deadlines.first() else { return false };
        let (deadline, indexed_deadline) = match item {
            ExpiryItem::Lease(high, low) => {
                let id = LeaseId(u128::from(high) << 64 | u128::from(low));
                let lease = self.leases.get_mut(&id).expect("a lease with a deadline exists");
                (lease.deadline, &mut lease.indexed_deadline)
            }
            ExpiryItem::Instance(client) => {
                let instance = self.instances.get_mut(&client).expect("an instance with a deadline exists");
                (instance.until, &mut instance.indexed_deadline)
            }
            ExpiryItem::Waiter(_) | ExpiryItem::Request(_) | ExpiryItem::Delay(_) => return false,
        };
        *indexed_deadline = deadline;
        self.deadlines.reschedule(Some(old_deadline), Some(deadline), item);
        deadline != old_deadline
    }
}
