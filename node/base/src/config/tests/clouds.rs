use super::*;

fn azure(settings: &str) -> Azure {
    let text = format!("storage: {{azure: {{accountname: a, container: c, {settings}}}}}");
    let Driver::Azure(azure) = loaded(&text, &[]).unwrap().config.storage.driver else { panic!("{text}") };
    *azure
}

#[test]
fn the_keys_of_registry_2_and_3_select_a_login_and_an_address() {
    let key = AzureLogin::Key("a2V5".to_owned());
    let secret = AzureLogin::Secret { tenant: "t".to_owned(), client: "i".to_owned(), secret: "s".to_owned() };
    for (settings, login) in [
        ("accountkey: \"a2V5\\n\"", &key),
        ("accountkey: a2V5, credentials: {type: shared_key}, max_retries: 5, retry_delay: 100ms", &key),
        ("accountkey: a2V5, credentials: {type: client_secret, tenantid: t, clientid: i, secret: s}", &secret),
        ("accountkey: a2V5, credentials: {type: default_credentials}", &AzureLogin::Default),
        ("credentials: {type: default}", &AzureLogin::Default),
        ("accountkey: '', skipverify: false", &AzureLogin::Default),
    ] {
        assert_eq!(&azure(settings).login, login, "{settings}");
    }
    assert_eq!(azure("").service_url, "https://a.blob.core.windows.net");
    assert_eq!(azure("realm: core.chinacloudapi.cn").service_url, "https://a.blob.core.chinacloudapi.cn");
    assert_eq!(azure("realm: x, serviceurl: 'http://h:1/a/'").service_url, "http://h:1/a");
}

#[test]
fn a_mistake_names_its_key_and_shows_no_secret() {
    let azure = |settings: &str| format!("azure: {{accountname: a, container: c, {settings}}}");
    for (driver, key) in [
        ("azure: {container: c, accountkey: hush}".to_owned(), "azure.accountname"),
        ("azure: {accountname: a, container: c/d}".to_owned(), "azure.container"),
        (azure("accountkey: 'AccountName=a;AccountKey=hush'"), "azure.accountkey"),
        (azure("serviceurl: 'https://a.example/?sig=hush'"), "azure.serviceurl"),
        (azure("serviceurl: 'AccountName=a;AccountKey=hush'"), "azure.serviceurl"),
        (azure("credentials: {type: shared_key}"), "azure.accountkey"),
        (azure("credentials: {type: client_secret, clientid: i, secret: hush}"), "azure.credentials.tenantid"),
        (azure("credentials: {secret: hush}"), "azure.credentials.type"),
        (azure("credentials: {type: other}"), "azure.credentials.type"),
        (azure("skipverify: true"), "azure.skipverify"),
        ("gcs: {bucket: 'gs://b'}".to_owned(), "gcs.bucket"),
        (azure("rootdirectory: a//b"), "azure.rootdirectory"),
        ("azure: {accountname: a, container: Images}".to_owned(), "azure.container"),
        ("gcs: {bucket: b, rootdirectory: /a/../b}".to_owned(), "gcs.rootdirectory"),
        (
            r#"gcs: {bucket: b, keyfile: '{"private_key": "-----BEGIN PRIVATE KEY-----hush"}'}"#.to_owned(),
            "gcs.keyfile",
        ),
        ("gcs: {keyfile: /key}".to_owned(), "gcs.bucket"),
        ("gcs: {bucket: b, credentials: {private_key: hush}}".to_owned(), "gcs.credentials"),
    ] {
        let text = format!("storage: {{{driver}}}");
        assert_eq!(wrong(&text, &[]), [format!("storage.{key}")], "{text}");
        assert!(!loaded(&text, &[]).unwrap_err().to_string().contains("hush"), "{text}");
    }
    let gcs = "gcs: {bucket: b, credentials: {client_email: e, private_key_id: i, private_key: hush}}";
    let quoted =
        r#"gcs: {bucket: b, credentials: '{"client_email": "e", "private_key_id": "i", "private_key": "hush"}'}"#;
    for driver in [gcs.to_owned(), quoted.to_owned(), azure("accountkey: hush, connectionstring: hush")] {
        let inspected = inspect_yaml(&format!("storage: {{{driver}}}"), []).unwrap();
        assert!(!format!("{inspected} {:?}", inspected.loaded.config).contains("hush"), "{driver}");
    }
}
