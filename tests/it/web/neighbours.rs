//! An owner stays within the operator's limits, and neither slows down nor sees other teams.

use super::*;

/// One node, on which bob owns `payments`.
async fn site_with_owners(origins: &[&str]) -> Site {
    let site = Site::of(1).await;
    site.name_owners(origins).await;
    site
}

#[tokio::test]
async fn the_mistakes_of_a_document_do_not_repeat_all_its_keys() {
    let site = site_with_owners(&[]).await;
    let keys = Value::from_iter((0..100).map(|number| (format!("{number:k>300}"), "x")));
    let trust = json!([{"repositories": "payments/api", "signedby": vec!["s".repeat(300); 100]}]);

    let plan = site.own("PlanNamespace", json!({"text": json!({"keys": keys, "trust": trust}).to_string()})).await;
    let mistakes = plan["mistakes"].as_array().unwrap();
    assert!(!mistakes.is_empty());
    assert!(mistakes.iter().all(|mistake| mistake["fix"].as_str().unwrap().len() < 600));
}

#[tokio::test]
async fn a_document_with_odd_characters_can_be_read_back() {
    let site = site_with_owners(&[]).await;
    let text = r#"exceptions: [{repositories: 'payments/**', finding: CVE-2099-0001, until: 2099-01-01, reason: "a\u0092\u007f\uffffb"}]"#;
    site.own("ApplyNamespace", json!({"text": text, "replaces": 0})).await;

    let settings = site.own("GetNamespace", json!({})).await;
    assert_eq!(settings["document"]["exceptions"][0]["reason"], "a\u{92}\u{7f}\u{ffff}b");
}
