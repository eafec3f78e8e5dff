//! The history of usage follows pushes and pulls, and both histories stay within their limits.

use super::*;
use crate::admin::testing::usage::{days_of_namespaces, days_of_registry, of_namespace};
use flotilla_proto::admin::overview::Day;

impl Site {
    /// A tick ends the day, and another one begins the next.
    fn next_day(&self) {
        self.pass(Duration::from_secs(1));
        self.stage.cluster.metadata.advance_wall(24 * HOUR - Duration::from_secs(2));
        self.pass(Duration::from_secs(1));
    }
}

#[tokio::test]
async fn each_day_has_its_pushes_pulls_and_bytes_for_ninety_days() {
    let site = Site::new("").await;
    let registry = &site.stage.cluster.registries[0];
    let view = || site.stage.cluster.metadata.view().unwrap();
    let figures = |days: Vec<Day>| Vec::from_iter(days.iter().map(|day| [day.pushes, day.pulls, day.bytes]));
    let day_ms = 24 * 3_600_000;
    let until_noon = day_ms - view().cluster().unwrap().wall % day_ms + day_ms / 2;
    site.stage.cluster.metadata.advance_wall(Duration::from_millis(until_noon));

    let mut of_prod = Vec::new();
    let mut of_all = Vec::new();
    for (day, pushes) in [2, 0, 3].into_iter().enumerate() {
        site.next_day();
        site.push("other/app", &format!("v{day}")).await;
        for number in 0..pushes {
            site.push("prod/app", &format!("v{day}-{number}")).await;
            site.pull("prod/app", format!("v{day}-{number}")).await.expect(200);
        }
        for registry in &site.stage.cluster.registries {
            registry.pulls().record(registry, None).await.unwrap();
        }
        of_prod.push([pushes, pushes, view().usage("prod").unwrap().bytes]);
        of_all.push([pushes + 1, pushes, view().cluster().unwrap().blob_bytes]);
    }
    let prod = of_namespace(registry, &view(), "prod".to_owned()).unwrap();
    assert_eq!(prod.growth.unsigned_abs(), prod.used);
    assert_eq!(figures(days_of_namespaces(&view(), &[prod]).unwrap()), of_prod);
    assert_eq!(figures(days_of_registry(&view()).unwrap()), of_all);

    (0..100).for_each(|_| site.next_day());
    assert_eq!(site.keys(0xd5), 90);
    assert_eq!(of_namespace(registry, &view(), "prod".to_owned()).unwrap().growth, 0);
    site.stage.is_consistent();
}

#[tokio::test]
async fn twenty_policies_are_kept() {
    let site = Site::at_level("", FEATURE_LEVEL).await;
    for number in 1..25 {
        site.apply(&format!("undo: {number}d")).await;
    }
    site.push("prod/app", "v1").await;
    assert_eq!([site.keys(0xd6), site.keys(0xd5)], [20, 2]);
}
