//! Optional grant fields that most grants do not use. A claim has the same fields and passes them on to its grants.

use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::permit_slots::PermitSlot;
use crate::codec::DecodeError;
use crate::codec::tail::{Tail, tail};
use crate::{LEVEL_GRANT_PRINCIPALS, LEVEL_GRANT_UPDATES, LEVEL_MIN_HOLD, LEVEL_SHARED_DETAILS, LEVEL_SLOT_LISTS};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct GrantDetails {
    pub(crate) metadata: String,
    /// The task within the session.
    pub(crate) actor: Option<String>,
    pub(crate) lock_delay_ms: u64,
    /// Version of `value`.
    pub(crate) version: u64,
    pub(crate) value: Vec<u8>,
    /// Name of the requesting principal. Kept even after the principal is revoked.
    pub(crate) principal: String,
    /// Whether the fixed fields (those before `principal`) are stored once in the request's row and omitted from the
    /// rows of its grants.
    pub(crate) is_shared: bool,
    pub(crate) min_hold_ms: u64,
    /// The id of the `UpdateGrant` command that set `value`, or 0.
    pub(crate) update_id: u64,
    /// The slots of a grant of several permits. Always empty in a claim.
    pub(crate) slot_list: Vec<PermitSlot>,
}

tail!(GrantDetails {
    1 => principal since LEVEL_GRANT_PRINCIPALS,
    2 => is_shared since LEVEL_SHARED_DETAILS,
    3 => min_hold_ms since LEVEL_MIN_HOLD,
    4 => update_id since LEVEL_GRANT_UPDATES,
    5 => slot_list since LEVEL_SLOT_LISTS,
});

static DEFAULT_DETAILS: GrantDetails = GrantDetails {
    metadata: String::new(),
    actor: None,
    lock_delay_ms: 0,
    version: 0,
    value: Vec::new(),
    principal: String::new(),
    is_shared: false,
    min_hold_ms: 0,
    update_id: 0,
    slot_list: Vec::new(),
};

impl GrantDetails {
    pub(crate) fn actor(&self) -> Option<&str> {
        self.actor.as_deref()
    }
}

/// [`GrantDetails`] that need no allocation when all fields have default values. The grants of one request share them
/// copy-on-write, because a request can have 64 locks and 5 KB of details.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CowDetails(Option<Arc<GrantDetails>>);

impl From<GrantDetails> for CowDetails {
    fn from(details: GrantDetails) -> Self {
        Self((details != DEFAULT_DETAILS).then(|| Arc::new(details)))
    }
}

impl Deref for CowDetails {
    type Target = GrantDetails;

    fn deref(&self) -> &GrantDetails {
        self.0.as_deref().unwrap_or(&DEFAULT_DETAILS)
    }
}

impl CowDetails {
    fn to_mut(&mut self) -> &mut GrantDetails {
        Arc::make_mut(self.0.get_or_insert_default())
    }

    pub(super) fn set_value(&mut self, version: u64, value: &[u8], update_id: u64) {
        let details = self.to_mut();
        (details.version, details.value, details.is_shared) = (version, value.into(), false);
        details.update_id = update_id;
    }

    pub(crate) fn set_slot_list(&mut self, slots: &[u32]) {
        self.to_mut().slot_list = slots.iter().copied().map(PermitSlot::new).collect();
    }

    /// Clears `is_shared`, for a grant that moves to another request.
    pub(crate) fn into_unshared(mut self) -> Self {
        if self.is_shared {
            self.to_mut().is_shared = false;
        }
        self
    }

    /// Returns details with the extension fields of `self` and the fixed fields of `other`.
    pub(super) fn with_fixed_fields(&self, other: &GrantDetails) -> Self {
        let GrantDetails { metadata, actor, lock_delay_ms, version, value, .. } = other.clone();
        let (principal, slot_list) = (self.principal.clone(), self.slot_list.clone());
        GrantDetails { metadata, actor, lock_delay_ms, version, value, principal, slot_list, ..**self }.into()
    }
}

impl Serialize for CowDetails {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let rest = (self.actor(), self.lock_delay_ms, self.version, self.value.as_slice());
        (&self.metadata, (rest != (None, 0, 0, &[][..])).then_some(rest)).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for CowDetails {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (metadata, rest) = <(String, Option<_>)>::deserialize(deserializer)?;
        let (actor, lock_delay_ms, version, value) = rest.unwrap_or_default();
        Ok(GrantDetails { metadata, actor, lock_delay_ms, version, value, ..GrantDetails::default() }.into())
    }
}

impl Tail for CowDetails {
    fn write_tail(&self, out: &mut Vec<u8>) {
        self.0.iter().for_each(|details| details.write_tail(out));
    }

    fn read_field(&mut self, tag: u8, input: &mut &[u8]) -> Result<(), DecodeError> {
        self.to_mut().read_field(tag, input)
    }

    fn tail_level(&self) -> u32 {
        GrantDetails::tail_level(self)
    }
}
