//! Tests of the checks in `leasehold_checker`, on histories alone.

mod c02_tokens;
mod c03_denials;
mod c03_grants;
mod c04_early_grants;
mod c12_reads;
mod c17_min_hold;
mod c18_slots;
mod held_lock;
mod linearizable;
mod search_oracle;
mod witnesses;
