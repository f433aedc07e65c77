//! Scenarios for `ringkeeper recover`.

use ringkeeper_wire::base::open_acl;

use super::script::create;
use super::{fault_free_plan, scenario};
use crate::run::Invariant;

#[test]
fn a_recovery_keeps_the_writes_that_only_the_backup_has() {
    scenario(&fault_free_plan(), "a recovery uses a newer backup", Invariant(81), |s| {
        let [leader, survivor, _] = s.connect_to_leader()?;
        s.request(create("/common", &open_acl()))?;
        s.wait_ms(500)?;
        s.stop(survivor);
        s.request(create("/paid", &open_acl()))?;
        s.wait_ms(500)?;
        s.test_recovery_with_backup(survivor, leader)?;
        s.boot(survivor)?;
        s.await_all_serving()
    });
}
