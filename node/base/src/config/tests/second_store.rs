use super::*;

const FIRST: &str = "storage: {s3: {bucket: images, region: eu, rootdirectory: /a}}\n";

#[test]
fn the_second_store_takes_any_driver_with_its_own_variables() {
    let text =
        format!("{FIRST}backup: {{store: {{s3: {{bucket: copy, region: us, accesskey: k}}}}, deletedelay: never}}");
    let config = loaded(&text, &[("REGISTRY_BACKUP_STORE_S3_SECRETKEY", "0123")]).unwrap().config;
    let second = config.second_store.unwrap();
    let Driver::S3(s3) = second.driver else { panic!("{second:?}") };
    assert_eq!((s3.bucket.as_str(), second.delete_delay, second.rate), ("copy", None, 64 << 20));

    let text = format!("{FIRST}backup: {{store: {{filesystem: {{rootdirectory: /copy}}}}}}");
    let second = loaded(&text, &[]).unwrap().config.second_store.unwrap();
    assert_eq!(second.delete_delay, Some(Duration::from_secs(30 * 24 * 3600)));
}

#[test]
fn mistakes_name_the_key_below_backup() {
    for (backup, key) in [
        ("store: {s3: {region: eu}}", "backup.store.s3.bucket"),
        ("store: {s3: {bucket: copy, region: eu, rootdirectry: /b}}", "backup.store.s3.rootdirectry"),
        ("store: {s3: {bucket: copy, region: eu}, delete: {enabled: true}}", "backup.store.delete"),
        ("store: {s3: {bucket: images, region: eu, rootdirectory: a/}}", "backup.store"),
        ("store: {s3: {bucket: images, region: eu, rootdirectory: /a/copy}}", "backup.store"),
        ("store: {s3: {bucket: copy, region: eu}}, enabled: false", "backup.enabled"),
        ("store: {s3: {bucket: copy, region: eu}}, deletedelay: 0s", "backup.deletedelay"),
    ] {
        assert_eq!(wrong(&format!("{FIRST}backup: {{{backup}}}"), &[]), [key], "{backup}");
    }
    let beside = "backup: {store: {s3: {bucket: images, region: eu, rootdirectory: /ab}}}";
    assert!(loaded(&format!("{FIRST}{beside}"), &[]).is_ok());
}
