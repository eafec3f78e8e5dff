//! Common configurations: from registry:2's documentation, from guides, and from products that include registry:2.

use super::*;

/// Keys of the mistakes; empty if the configuration loads.
fn refused(text: &str, env: &[(&str, &str)]) -> BTreeSet<String> {
    loaded(text, env)
        .map_or_else(|mistakes| mistakes.0.into_iter().map(|mistake| mistake.key).collect(), |_| BTreeSet::new())
}

#[test]
fn users_by_variables() {
    let env = [
        ("REGISTRY_AUTH", "htpasswd"),
        ("REGISTRY_AUTH_HTPASSWD_REALM", "Registry Realm"),
        ("REGISTRY_AUTH_HTPASSWD_PATH", "/auth/htpasswd"),
    ];
    let users = loaded(FILE, &env).unwrap().config.htpasswd.unwrap();
    assert_eq!((users.realm.as_str(), users.path), ("Registry Realm", PathBuf::from("/auth/htpasswd")));
}

#[test]
fn tls_by_variables() {
    let env = [
        ("REGISTRY_HTTP_ADDR", "0.0.0.0:443"),
        ("REGISTRY_HTTP_TLS_CERTIFICATE", "/certs/domain.crt"),
        ("REGISTRY_HTTP_TLS_KEY", "/certs/domain.key"),
    ];
    let http = loaded(FILE, &env).unwrap().config.http;
    let tls = http.tls.unwrap();
    assert_eq!(http.addr, "0.0.0.0:443");
    let crate::config::ServerCertificate::Files { chain, key } = tls.certificate else { panic!("{tls:?}") };
    assert_eq!((chain, key), ("/certs/domain.crt".into(), "/certs/domain.key".into()));
}

#[test]
fn s3_by_variables_over_the_file_of_the_image() {
    let env = [
        ("REGISTRY_STORAGE", "s3"),
        ("REGISTRY_STORAGE_DELETE_ENABLED", "true"),
        ("REGISTRY_STORAGE_CACHE_BLOBDESCRIPTOR", "redis"),
        ("REGISTRY_REDIS_ADDR", "redis:6379"),
        ("REGISTRY_STORAGE_S3_ACCESSKEY", "AKIA1"),
        ("REGISTRY_STORAGE_S3_SECRETKEY", "True"),
        ("REGISTRY_STORAGE_S3_REGION", "eu-central-1"),
        ("REGISTRY_STORAGE_S3_REGIONENDPOINT", "http://minio:9000"),
        ("REGISTRY_STORAGE_S3_BUCKET", "docker"),
        ("REGISTRY_STORAGE_S3_SECURE", "false"),
        ("REGISTRY_STORAGE_S3_V4AUTH", "true"),
        ("REGISTRY_STORAGE_S3_CHUNKSIZE", "5242880"),
        ("REGISTRY_STORAGE_REDIRECT_DISABLE", "true"),
        ("REGISTRY_CATALOG_MAXENTRIES", "5000"),
    ];
    let config = loaded(FILE, &env).unwrap().config;
    let Driver::S3(s3) = &config.storage.driver else { panic!("{config:?}") };
    assert_eq!((s3.bucket.as_str(), s3.region_endpoint.as_deref()), ("docker", Some("http://minio:9000")));
    assert_eq!((s3.access_key.as_deref(), s3.secret_key.as_deref()), (Some("AKIA1"), Some("True")));
    assert!(!s3.secure && s3.force_path_style && config.storage.delete && !config.storage.redirects());
    assert_eq!((config.pages.catalog, config.pages.tags), (5_000, 100_000));
}

#[test]
fn other_directory_and_a_file_of_ones_own() {
    let env = [("REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY", "/somewhere")];
    assert_eq!(loaded(FILE, &env).unwrap().config.data_dir, PathBuf::from("/somewhere/flotilla"));

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("config.yml");
    std::fs::write(&file, FILE.replace(":5000", ":5005")).unwrap();
    let path = ("REGISTRY_CONFIGURATION_PATH".to_owned(), file.display().to_string());
    let config = load(Some(std::path::Path::new("/no/such/file")), [path]).unwrap().config;
    assert_eq!(config.http.addr, ":5005");
    let mistakes = load(Some(std::path::Path::new("/no/such/file")), []).unwrap_err();
    assert_eq!(mistakes.0[0].key, "configuration file");
}

#[test]
fn without_a_file_the_driver_comes_by_a_variable_or_the_start_is_refused() {
    use crate::config::load::inspect_among;
    let mistakes = inspect_among(None, [], &["/no/such/file"]).unwrap_err();
    assert!(mistakes.to_string().contains("there is no configuration file"), "{mistakes}");
    let driver = ("REGISTRY_STORAGE".to_owned(), "filesystem".to_owned());
    let started = inspect_among(None, [driver], &["/no/such/file"]).unwrap();
    assert!(started.file.is_none() && started.loaded.config.http.addr == ":5000");

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("config.yml");
    std::fs::write(&file, FILE).unwrap();
    let found = inspect_among(None, [], &["/no/such/file", file.to_str().unwrap()]).unwrap();
    assert_eq!(found.file, Some(file));
}

#[test]
fn a_pull_through_cache_needs_a_registry() {
    let cached = |env: (&str, &str)| loaded(FILE, &[env]).unwrap().config.proxy.is_some();
    assert!(cached(("REGISTRY_PROXY_REMOTEURL", "https://registry.example")));
    assert!(!cached(("REGISTRY_PROXY_REMOTEURL", "")) && !cached(("REGISTRY_PROXY_TTL", "168h")));
}

/// The registry in GitLab's packages.
#[test]
fn gitlab() {
    let text = "version: 0.1\nlog:\n  level: info\n  formatter: text\n  fields:\n    service: registry\n    environment: production\n\
        storage: {\"cache\":{\"blobdescriptor\":\"inmemory\"},\"delete\":{\"enabled\":true},\"filesystem\":{\"rootdirectory\":\"/shared/registry\"}}\n\
        http:\n  addr: 127.0.0.1:5000\n  secret: \"hush\"\n  headers:\n    X-Content-Type-Options: [nosniff]\n\
        health:\n  storagedriver:\n    enabled: true\n    interval: 10s\n    threshold: 3\n\
        auth:\n  token:\n    realm: https://gitlab.example/jwt/auth\n    service: container_registry\n    issuer: omnibus-gitlab-issuer\n    \
        rootcertbundle: /registry/gitlab-registry.crt\n    autoredirect: false\n\
        validation:\n  disabled: true\n";
    assert_eq!(refused(text, &[]), BTreeSet::new());
    let s3 = text.replace(
        "\"filesystem\":{\"rootdirectory\":\"/shared/registry\"}",
        "\"s3\":{\"accesskey\":\"a\",\"secretkey\":\"hush\",\"bucket\":\"b\",\"region\":\"r\",\"regionendpoint\":\"https://s3.example\",\"path_style\":true}",
    );
    assert_ne!(s3, text);
    assert_eq!(refused(&s3, &[]), BTreeSet::new());
    // With notifications for GitLab Geo.
    let geo = format!(
        "{text}notifications:\n  endpoints:\n    - name: geo_event\n      url: https://gitlab.example/api/v4/container_registry_event/events\n      \
         timeout: 500ms\n      threshold: 5\n      backoff: 1s\n      headers: {{\"Authorization\": [\"hush\"]}}\n"
    );
    let config = loaded(&geo, &[]).unwrap().config;
    assert_eq!(config.notifications.endpoints[0].name, "geo_event");
    assert!(!format!("{config:?}").contains("hush"));
}

/// The registry in Harbor's installer.
#[test]
fn harbor() {
    let text = "version: 0.1\nlog:\n  level: info\n  fields:\n    service: registry\n\
        storage:\n  cache:\n    layerinfo: redis\n  filesystem:\n    rootdirectory: /storage\n  maintenance:\n    uploadpurging:\n      \
        enabled: true\n      age: 168h\n      interval: 24h\n      dryrun: false\n  delete:\n    enabled: true\n  redirect:\n    disable: true\n\
        redis:\n  addr: redis:6379\n  readtimeout: 10s\n  writetimeout: 10s\n  dialtimeout: 10s\n  enableTLS: false\n  password: hush\n  db: 1\n  \
        pool:\n    maxidle: 100\n    maxactive: 500\n    idletimeout: 60s\n\
        http:\n  addr: :5000\n  secret: placeholder\n  debug:\n    addr: localhost:5001\n    prometheus:\n      enabled: true\n      path: /metrics\n\
        auth:\n  htpasswd:\n    realm: harbor-registry-basic-realm\n    path: /etc/registry/passwd\n\
        validation:\n  disabled: true\ncompatibility:\n  schema1:\n    enabled: true\n";
    let Loaded { config, notices, .. } = loaded(text, &[]).unwrap();
    assert_eq!(config.http.debug_addr.as_deref(), Some("localhost:5001"));
    let told = |key: &str| notices.iter().filter(|notice| notice.key == key).count();
    for key in ["redis", "compatibility", "storage.cache", "http.secret", "validation.disabled"] {
        assert_eq!(told(key), 1, "{key}: {notices:?}");
    }
    assert!(!format!("{notices:?}").contains("hush"));
}

/// Configurations as people write them after public guides, Helm charts and products: a name, the file, the variables without
/// `REGISTRY_` (separated by two spaces), and a part of the message if the configuration is refused.
const FIELD: &[(&str, &str, &str, &str)] = &[
    (
        "k3d and a web page of any origin",
        FILE,
        "HTTP_HEADERS_Access-Control-Allow-Origin=[\"*\"]  HTTP_HEADERS_Access-Control-Allow-Methods=[\"*\"]  \
         STORAGE_DELETE_ENABLED=true",
        "",
    ),
    (
        "a web interface with logins",
        FILE,
        "HTTP_HEADERS_Access-Control-Allow-Origin=[https://hub.example.com]  \
         HTTP_HEADERS_Access-Control-Allow-Methods=[HEAD,GET,OPTIONS,DELETE]  \
         HTTP_HEADERS_Access-Control-Allow-Credentials=[true]  \
         HTTP_HEADERS_Access-Control-Expose-Headers=[Docker-Content-Digest]",
        "",
    ),
    (
        "a web interface that lists no origin",
        FILE,
        "HTTP_HEADERS_Access-Control-Allow-Origin=['*']  HTTP_HEADERS_Access-Control-Allow-Credentials=[true]",
        "",
    ),
    ("an origin without quotes", FILE, "HTTP_HEADERS_Access-Control-Allow-Origin=[*]", ""),
    (
        "quotes of a compose list",
        FILE,
        "HTTP_HEADERS_Access-Control-Allow-Origin=\"['*']\"  STORAGE_DELETE_ENABLED=\"true\"",
        "",
    ),
    ("a torn list", FILE, "HTTP_HEADERS_Access-Control-Allow-Origin=[http://ui", "set by variable"),
    (
        "kind with TLS on port 443",
        FILE,
        "HTTP_ADDR=0.0.0.0:443  HTTP_TLS_CERTIFICATE=/certs/registry.crt  HTTP_TLS_KEY=/certs/registry.key  \
         HTTP_SECRET=345704b2  LOG_FORMATTER=json",
        "",
    ),
    (
        "users and TLS in a compose file",
        FILE,
        "AUTH=htpasswd  AUTH_HTPASSWD_PATH=/auth/htpasswd  AUTH_HTPASSWD_REALM=Registry Realm  \
         HTTP_TLS_CERTIFICATE=/certs/domain.crt  HTTP_TLS_KEY=/certs/domain.key",
        "",
    ),
    ("users without a realm", FILE, "AUTH=htpasswd  AUTH_HTPASSWD_PATH=/auth/htpasswd", ""),
    (
        "users in the wrong section",
        FILE,
        "HTTP_AUTH_HTPASSWD_PATH=/var/tmp/htpasswd  HTTP_AUTH_HTPASSWD_REALM=realm",
        "clients would need no password",
    ),
    (
        "a mirror for an offline OpenShift",
        FILE,
        "COMPATIBILITY_SCHEMA1_ENABLED=true  AUTH=htpasswd  AUTH_HTPASSWD_REALM=Registry  \
         AUTH_HTPASSWD_PATH=/auth/htpasswd",
        "",
    ),
    (
        "the registry of old OpenShift",
        FILE,
        "HTTP_NET=tcp  OPENSHIFT_QUOTA_ENABLED=true  STORAGE_CACHE_BLOBDESCRIPTOR=inmemory",
        "",
    ),
    (
        "MinIO",
        FILE,
        "STORAGE=s3  STORAGE_S3_ACCESSKEY=minioadmin  STORAGE_S3_SECRETKEY=minioadmin  \
         STORAGE_S3_REGION=us-east-1  STORAGE_S3_BUCKET=docker  STORAGE_S3_REGIONENDPOINT=http://minio:9000  \
         STORAGE_S3_SECURE=false  STORAGE_S3_FORCEPATHSTYLE=true",
        "",
    ),
    (
        "Cloudflare R2",
        FILE,
        "STORAGE=s3  STORAGE_S3_ACCESSKEY=k  STORAGE_S3_SECRETKEY=s+/=  STORAGE_S3_REGION=auto  \
         STORAGE_S3_BUCKET=images  STORAGE_S3_REGIONENDPOINT=https://0a1b.r2.cloudflarestorage.com  \
         STORAGE_S3_CHUNKSIZE=104857600",
        "",
    ),
    (
        "DigitalOcean Spaces",
        FILE,
        "STORAGE=s3  STORAGE_S3_ACCESSKEY=k  STORAGE_S3_SECRETKEY=s  STORAGE_S3_REGION=nyc3  \
         STORAGE_S3_BUCKET=images  STORAGE_S3_REGIONENDPOINT=nyc3.digitaloceanspaces.com  \
         STORAGE_S3_ROOTDIRECTORY=/registry",
        "",
    ),
    (
        "S3 with the role of the machine",
        FILE,
        "STORAGE=s3  STORAGE_S3_REGION=us-east-1  STORAGE_S3_BUCKET=container-registry  LOG_LEVEL=debug",
        "",
    ),
    (
        "S3 with a role and half a key",
        FILE,
        "STORAGE=s3  STORAGE_S3_REGION=us-east-1  STORAGE_S3_BUCKET=b  STORAGE_S3_ACCESSKEY=AKIA1",
        "",
    ),
    ("S3 without a region", FILE, "STORAGE=s3  STORAGE_S3_BUCKET=b", "AWS needs a region"),
    (
        "a store whose certificate nobody checks",
        FILE,
        "STORAGE=s3  STORAGE_S3_REGION=r  STORAGE_S3_BUCKET=b  STORAGE_S3_REGIONENDPOINT=https://ceph:8443  \
         STORAGE_S3_SKIPVERIFY=true",
        "SSL_CERT_FILE",
    ),
    (
        "S3 variables beside the driver of the file",
        FILE,
        "STORAGE_S3_REGION=r  STORAGE_S3_BUCKET=b",
        "REGISTRY_STORAGE=<driver>",
    ),
    (
        "Azure",
        FILE,
        "STORAGE=azure  STORAGE_AZURE_ACCOUNTNAME=a  STORAGE_AZURE_ACCOUNTKEY=a2V5  \
         STORAGE_AZURE_CONTAINER=registry",
        "",
    ),
    (
        "Google Cloud Storage",
        FILE,
        "STORAGE=gcs  STORAGE_GCS_BUCKET=kube-registry  STORAGE_GCS_KEYFILE=/gcs/keyfile",
        "",
    ),
    (
        "Swift",
        FILE,
        "STORAGE=swift  STORAGE_SWIFT_AUTHURL=https://keystone:5000/v3  STORAGE_SWIFT_USERNAME=u  \
         STORAGE_SWIFT_PASSWORD=p  STORAGE_SWIFT_CONTAINER=docker",
        "S3-compatible address",
    ),
    ("a mirror of Docker Hub", FILE, "PROXY_REMOTEURL=https://registry-1.docker.io", ""),
    (
        "a mirror with an account",
        FILE,
        "STORAGE_CACHE=  PROXY_REMOTEURL=https://registry-1.docker.io  PROXY_USERNAME=robot  \
         PROXY_PASSWORD=p  PROXY_TTL=168h",
        "",
    ),
    (
        "docker_auth",
        FILE,
        "AUTH=token  AUTH_TOKEN_REALM=https://auth.example.com:5001/auth  AUTH_TOKEN_SERVICE=Docker registry  \
         AUTH_TOKEN_ISSUER=Acme auth server  AUTH_TOKEN_ROOTCERTBUNDLE=/certs/fullchain.cer  \
         AUTH_TOKEN_AUTOREDIRECT=false",
        "",
    ),
    (
        "Keycloak, without the name of the method",
        FILE,
        "AUTH_TOKEN_REALM=http://10.0.0.7:8080/auth/realms/registry/protocol/docker-v2/auth  \
         AUTH_TOKEN_SERVICE=docker-registry  AUTH_TOKEN_ISSUER=http://10.0.0.7:8080/auth/realms/registry  \
         AUTH_TOKEN_ROOTCERTBUNDLE=/opt/kc-certs/realm.pem",
        "",
    ),
    (
        "Portus",
        FILE,
        "AUTH_TOKEN_REALM=https://portus.example.com/v2/token  AUTH_TOKEN_SERVICE=portus.example.com:5000  \
         AUTH_TOKEN_ISSUER=portus.example.com  AUTH_TOKEN_ROOTCERTBUNDLE=/certificates/portus.crt  \
         NOTIFICATIONS_ENDPOINTS=[{name: portus, url: \"https://portus.example.com/v2/webhooks/events\", timeout: 2000ms}]",
        "",
    ),
    (
        "a webhook by single variables",
        FILE,
        "NOTIFICATIONS_ENDPOINTS_0_NAME=chat  NOTIFICATIONS_ENDPOINTS_0_URL=http://hook:3000/webhook",
        "",
    ),
    (
        "certificates of Let's Encrypt",
        FILE,
        "HTTP_HOST=https://docker.example.com  \
         HTTP_TLS_LETSENCRYPT_CACHEFILE=/etc/docker/registry/letsencrypt.json  \
         HTTP_TLS_LETSENCRYPT_EMAIL=admin@example.com",
        "",
    ),
    ("read-only during a collection", FILE, "STORAGE_MAINTENANCE_READONLY={\"enabled\": true}", ""),
    (
        "a read-only copy",
        FILE,
        "STORAGE_MAINTENANCE_READONLY_ENABLED=true  STORAGE_MAINTENANCE_UPLOADPURGING_ENABLED=false",
        "",
    ),
    ("a host without a scheme", FILE, "HTTP_HOST=registry.example.com:5000  HTTP_RELATIVEURLS=true", ""),
    (
        "a local registry without HTTP/2",
        FILE,
        "HTTP_HOST=https://registry.local:5000  HTTP_HTTP2_DISABLED=true  \
         HTTP_TLS_CERTIFICATE=/certs/server-cert.pem  HTTP_TLS_KEY=/certs/server-key.pem",
        "",
    ),
    (
        "a Service of Kubernetes named registry",
        FILE,
        "PORT=tcp://10.96.0.7:5000  SERVICE_HOST=10.96.0.7  SERVICE_PORT=5000  \
         PORT_5000_TCP=tcp://10.96.0.7:5000",
        "",
    ),
    (
        "a cache in Redis",
        FILE,
        "STORAGE_CACHE_BLOBDESCRIPTOR=redis  REDIS_ADDR=redis:6379  REDIS_PASSWORD=p  REDIS_DB=0",
        "",
    ),
    (
        "quiet logs",
        FILE,
        "LOG_LEVEL=warning  LOG_ACCESSLOG_DISABLED=true  LOG_FORMATTER=logstash  \
         LOG_FIELDS_ENVIRONMENT=staging",
        "",
    ),
    (
        "tests with containers",
        FILE,
        "VALIDATION_DISABLED=true  LOG_LEVEL=debug  HTTP_DEBUG_ADDR=:5001  HTTP_DEBUG_PROMETHEUS_ENABLED=true",
        "",
    ),
    ("a bare port", FILE, "HTTP_ADDR=5000", "write `host:port`"),
    ("a level that does not exist", FILE, "LOG_LEVEL=verbose", "use one of"),
    (
        "a Helm chart with a volume",
        "{version: 0.1, log: {fields: {service: registry}}, storage: {cache: {blobdescriptor: inmemory}}, \
         http: {addr: ':5000', debug: {addr: ':5001', prometheus: {enabled: false, path: /metrics}}}}",
        "STORAGE_FILESYSTEM_ROOTDIRECTORY=/var/lib/registry  STORAGE_DELETE_ENABLED=true  \
         HTTP_SECRET=haSharedSecret",
        "",
    ),
    (
        "a Helm chart with S3",
        "{version: 0.1, storage: {cache: {blobdescriptor: inmemory}}, http: {addr: ':5000'}}",
        "STORAGE_S3_REGION=eu-west-1  STORAGE_S3_BUCKET=images  STORAGE_S3_ENCRYPT=true  \
         STORAGE_S3_SECURE=true",
        "",
    ),
    (
        "the image of registry:3",
        "{version: 0.1, log: {fields: {service: registry}}, storage: {cache: {blobdescriptor: inmemory}, \
         filesystem: {rootdirectory: /var/lib/registry}, tag: {concurrencylimit: 5}}, http: {addr: ':5000', \
         debug: {addr: ':5001', prometheus: {enabled: true, path: /metrics}}}}",
        "STORAGE_TAG_CONCURRENCYLIMIT=8",
        "",
    ),
    (
        "a job of Nomad",
        "{version: 0.1, storage: {filesystem: {rootdirectory: /data}, delete: {enabled: true}}, http: {addr: \
         '0.0.0.0:23456', host: 'https://registry.example.org/', headers: {Access-Control-Allow-Origin: \
         ['*']}, debug: {addr: '0.0.0.0:23457'}}}",
        "",
        "",
    ),
    (
        "the documented example for development",
        "{version: 0.1, log: {level: debug, hooks: [{type: mail, disabled: true, levels: [panic]}]}, storage: \
         {filesystem: {rootdirectory: /r}, delete: {enabled: true}}, http: {addr: ':5000', secret: \
         asecretforlocaldevelopment}, redis: {addr: 'localhost:6379'}, notifications: {endpoints: [{name: \
         local, url: 'http://localhost:5003/callback', disabled: true}]}}",
        "",
        "",
    ),
    (
        "errors by mail",
        "{version: 0.1, storage: {filesystem: {}}, log: {hooks: [{type: mail, levels: [panic], options: \
         {smtp: {addr: 'mail:25', insecure: true}, from: a@example.com, to: [b@example.com]}}]}}",
        "",
        "",
    ),
    (
        "CloudFront before S3",
        "{version: 0.1, storage: {s3: {region: r, bucket: b}}, middleware: {storage: [{name: cloudfront, \
         options: {baseurl: 'https://d1.cloudfront.net/', privatekey: /cf.pem, keypairid: K1}}]}}",
        "",
        "",
    ),
    (
        "Alibaba's store",
        "{version: 0.1, storage: {oss: {accesskeyid: a, accesskeysecret: b, region: oss-cn-beijing, bucket: b}}}",
        "",
        "S3-compatible address",
    ),
    (
        "a script that sets a key twice",
        "{version: 0.1, storage: {s3: {region: default, bucket: docker, regionendpoint: 'http://10.0.0.3', secure: false, \
         secure: true}}}",
        "",
        "",
    ),
    (
        "all manifests of a folder in one file",
        "version: 0.1\nstorage: {filesystem: {rootdirectory: /r}}\n---\nkind: Service\n",
        "",
        "",
    ),
    ("tabs from an editor", "version: 0.1\nstorage:\n	filesystem:\n		rootdirectory: /r\n", "", "with spaces"),
    (
        "a list that lost its indentation",
        "version: 0.1\nlog:\n  fields:\nservice: registry\nstorage:\n  delete:\nenabled: true\n",
        "",
        "no storage driver is set",
    ),
    (
        "a registry below a path",
        "{version: 0.1, storage: {filesystem: {}}, http: {prefix: /registry/, host: \
         'https://example.com/registry/', headers: {Strict-Transport-Security: [max-age=63072000; \
         includeSubdomains]}}}",
        "",
        "",
    ),
    (
        "clients with certificates",
        "{version: 0.1, storage: {filesystem: {}}, http: {tls: {certificate: /c, key: /k, clientcas: \
         [/ca.pem], minimumtls: tls1.2, ciphersuites: [TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, \
         TLS_RSA_WITH_AES_256_GCM_SHA384]}}}",
        "",
        "",
    ),
    (
        "health checks",
        "{version: 0.1, storage: {filesystem: {}}, health: {storagedriver: {enabled: true, interval: 10, \
         threshold: 3}, file: [{file: /tmp/down, interval: 10s}], tcp: [{addr: 'redis:6379', timeout: 3s, \
         interval: 10s, threshold: 3}]}}",
        "",
        "",
    ),
    (
        "seconds without a unit",
        "{version: 0.1, storage: {filesystem: {}}, http: {draintimeout: 60}, catalog: {maxentries: 10000}}",
        "",
        "",
    ),
    (
        "GitLab with S3",
        "{version: 0.1, storage: {s3: {accesskey: a, secretkey: s, bucket: b, region: r}, cache: \
         {blobdescriptor: inmemory}, delete: {enabled: true}, redirect: {disable: true}}, http: {addr: \
         'localhost:5001'}, auth: {token: {realm: 'https://gitlab/jwt/auth', service: container_registry, \
         issuer: gitlab-issuer, rootcertbundle: /c}}}",
        "",
        "",
    ),
    (
        "Harbor with its old webhook",
        "{version: 0.1, storage: {filesystem: {rootdirectory: /storage}}, notifications: {endpoints: [{name: \
         harbor, disabled: false, url: 'http://core:8080/service/notifications', timeout: 3000ms, threshold: \
         5, backoff: 1s}]}}",
        "",
        "",
    ),
    (
        "a trial with any password",
        "{version: 0.1, storage: {filesystem: {}}, auth: {silly: {realm: test, service: test}}}",
        "",
        "accept every client",
    ),
    (
        "the registry of OpenShift",
        "{version: 0.1, storage: {filesystem: {}}, auth: {openshift: {realm: openshift}}, middleware: \
         {registry: [{name: openshift}], repository: [{name: openshift, options: {acceptschema2: true}}], \
         storage: [{name: openshift}]}}",
        "",
        "unknown authentication method",
    ),
];

#[test]
fn the_migration_page_states_how_many_configurations_of_the_field_start() {
    let mut started = 0;
    for (name, file, variables, expected) in FIELD {
        let variables = variables.split("  ").filter_map(|variable| variable.split_once('='));
        let variables = variables.map(|(name, value)| (format!("REGISTRY_{name}"), value.to_owned()));
        let mistakes = from_yaml(file, variables).err().map(|mistakes| mistakes.to_string());
        assert_eq!(mistakes.is_none(), expected.is_empty(), "{name}: {mistakes:?}");
        assert!(mistakes.as_ref().is_none_or(|text| text.contains(*expected)), "{name}: {mistakes:?}");
        started += usize::from(mistakes.is_none());
    }
    let page = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/migrate-from-registry2.md");
    let share = format!("{started} of {} configurations", FIELD.len());
    assert!(std::fs::read_to_string(page).unwrap().contains(&share), "docs/migrate-from-registry2.md lacks `{share}`");
}
