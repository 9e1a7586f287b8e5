//! Full rolling upgrades of an application from its first release to its second, with clients that never retry.

use cluster_tests::{Requests, RollingUpgrade, Seed};

use crate::upgrade::install;

const UPGRADE: RollingUpgrade<'_> = RollingUpgrade {
    old: &|daemon| install(daemon, 1),
    new: &|daemon| install(daemon, 2),
    requests: Requests::Product,
    is_from_8040838: false,
};

#[tokio::test(flavor = "multi_thread")]
async fn clients_notice_no_upgrade() {
    println!("{:?}", UPGRADE.run(&RollingUpgrade::order(3, &mut Seed::new())).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes: run it by hand before a release"]
async fn clients_notice_no_upgrade_in_any_order() {
    UPGRADE.run_many().await;
}
