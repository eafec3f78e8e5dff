# For `promtool test rules`. Each alert fires for the job `fires`, and just does not for the others.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'flotilla_build_info{job="fires"}', values: 1 1 stale}
      - {series: 'flotilla_build_info{job="nearly"}', values: 1 1 1 1 stale}
      - {series: 'flotilla_build_info{job="one-left", instance="a"}', values: 1 stale}
      - {series: 'flotilla_build_info{job="one-left", instance="b"}', values: 1+0x5}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaDown", alertstate="firing"}
        eval_time: 5m
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaDown", alertstate="firing", severity="critical", job="fires"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'flotilla_readiness{job="fires", state="ready"}', values: 1 1 0 0 0}
      - {series: 'flotilla_readiness{job="nearly", state="ready"}', values: 1 1 1 0 0}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaNoQuorum", alertstate="firing"}
        eval_time: 4m
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaNoQuorum", alertstate="firing", severity="critical", job="fires"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'flotilla_blobstore_operation_seconds_count{job="fires", result="unavailable"}', values: 0+26x6}
      - {series: 'flotilla_blobstore_operation_seconds_count{job="fires", result="ok"}', values: 0+74x6}
      - {series: 'flotilla_blobstore_operation_seconds_count{job="nearly", result="refused"}', values: 0+24x6}
      - {series: 'flotilla_blobstore_operation_seconds_count{job="nearly", result="notfound"}', values: 0+76x6}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaStoreFails", alertstate="firing"}
        eval_time: 6m
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaStoreFails", alertstate="firing", severity="critical", job="fires"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'flotilla_http_requests_total{job="fires", code="503"}', values: 0+6x15}
      - {series: 'flotilla_http_requests_total{job="fires", code="200"}', values: 0+94x15}
      - {series: 'flotilla_http_requests_total{job="nearly", code="500"}', values: 0+4x15}
      - {series: 'flotilla_http_requests_total{job="nearly", code="404"}', values: 0+96x15}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaRequestsFail", alertstate="firing"}
        eval_time: 15m
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaRequestsFail", alertstate="firing", severity="critical", job="fires"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'flotilla_raft_members_silent{job="fires"}', values: 0 1+0x5}
      - {series: 'flotilla_raft_members_silent{job="nearly"}', values: 0 0 1+0x4}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaNodeDown", alertstate="firing"}
        eval_time: 6m
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaNodeDown", alertstate="firing", severity="warning", job="fires"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'flotilla_raft_voters_wanted{job="fires"}', values: 2+0x6}
      - {series: 'flotilla_readiness{job="fires", state="ready", instance="other"}', values: 1+0x6}
      - {series: 'flotilla_raft_members_silent{job="no-quorum"}', values: 2+0x6}
      - {series: 'flotilla_readiness{job="no-quorum", state="ready"}', values: 0+0x6}
      - {series: 'flotilla_readiness{job="fires", state="ready"}', values: 1 0+0x5}
      - {series: 'flotilla_raft_voters_wanted{job="nearly"}', values: 2+0x6}
      - {series: 'flotilla_readiness{job="nearly", state="ready", instance="other"}', values: 1+0x6}
      - {series: 'flotilla_readiness{job="nearly", state="ready"}', values: 0 0 0 1 0 0 0}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaNodeDown", alertstate="firing"}
        eval_time: 6m
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaNodeDown", alertstate="firing", severity="warning", job="fires"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'flotilla_disk_free_bytes{job="fires"}', values: 9+0x5}
      - {series: 'flotilla_disk_size_bytes{job="fires"}', values: 100+0x5}
      - {series: 'flotilla_disk_free_bytes{job="nearly"}', values: 11+0x5}
      - {series: 'flotilla_disk_size_bytes{job="nearly"}', values: 100+0x5}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaDiskFull", alertstate="firing"}
        eval_time: 5m
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaDiskFull", alertstate="firing", severity="warning", job="fires"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'flotilla_backup_complete_timestamp_seconds{job="fires"}', values: 60+0x8}
      - {series: 'flotilla_backup_complete_timestamp_seconds{job="nearly"}', values: 120+0x8}
      - {series: 'flotilla_backup_complete_timestamp_seconds{job="backup-is-off"}', values: 0+0x8}
      - {series: 'flotilla_backup_failures_total{job="backup-is-off"}', values: 0+0x8}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaArchiveOutdated", alertstate="firing"}
        eval_time: 8m
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaArchiveOutdated", alertstate="firing", severity="warning", job="fires"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'flotilla_backup_complete_timestamp_seconds{job="fires"}', values: 0+0x8}
      - {series: 'flotilla_backup_failures_total{job="fires"}', values: 0+5x8}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaArchiveOutdated", alertstate="firing"}
        eval_time: 8m
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaArchiveOutdated", alertstate="firing", severity="warning", job="fires"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'flotilla_gc_suspect_blobs{job="fires"}', values: 1+0x15}
      - {series: 'flotilla_gc_suspect_blobs{job="nearly"}', values: 1+0x14 0}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaBlobsDamaged", alertstate="firing"}
        eval_time: 15m
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaBlobsDamaged", alertstate="firing", severity="warning", job="fires"}', value: 1}]
  - interval: 4m
    input_series:
      - {series: 'flotilla_gc_paused{job="fires"}', values: 1+0x360}
      - {series: 'flotilla_gc_paused{job="nearly"}', values: 0 1+0x359}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaCollectionPaused", alertstate="firing"}
        eval_time: 1d
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaCollectionPaused", alertstate="firing", severity="warning", job="fires"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'flotilla_http_tls_certificate_expiry_timestamp_seconds{job="fires"}', values: 1200000+0x60}
      - {series: 'flotilla_cluster_tls_certificate_expiry_timestamp_seconds{job="fires"}', values: 9000000+0x60}
      - {series: 'flotilla_cluster_tls_certificate_expiry_timestamp_seconds{job="nearly"}', values: 1220000+0x60}
      - {series: 'flotilla_http_tls_certificate_expiry_timestamp_seconds{job="not-issued-yet"}', values: 0+0x60}
      - {series: 'flotilla_http_tls_certificate_lifetime_seconds{job="fires"}', values: 0+0x60}
      - {series: 'flotilla_http_tls_certificate_expiry_timestamp_seconds{job="short-lived"}', values: 200000+0x60}
      - {series: 'flotilla_http_tls_certificate_lifetime_seconds{job="short-lived"}', values: 576000+0x60}
      - {series: 'flotilla_http_tls_certificate_expiry_timestamp_seconds{job="not-renewed"}', values: 140000+0x60}
      - {series: 'flotilla_http_tls_certificate_lifetime_seconds{job="not-renewed"}', values: 576000+0x60}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaCertificateExpires", alertstate="firing"}
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="FlotillaCertificateExpires", alertstate="firing", severity="warning", job="fires"}', value: 1}
          - {labels: 'ALERTS{alertname="FlotillaCertificateExpires", alertstate="firing", severity="warning", job="not-renewed"}', value: 1}
  - interval: 1m
    input_series:
      - {series: 'flotilla_http_tls_certificate_expiry_timestamp_seconds{job="fires"}', values: 0+0x15}
      - {series: 'flotilla_http_tls_certificate_expiry_timestamp_seconds{job="nearly"}', values: 0+0x14 9000000}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaCertificateMissing", alertstate="firing"}
        eval_time: 15m
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaCertificateMissing", alertstate="firing", severity="critical", job="fires"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'flotilla_workload_keys_failing{job="fires", source="ci"}', values: 1+0x30}
      - {series: 'flotilla_workload_keys_failing{job="nearly", source="ci"}', values: 1+0x29 0}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaIssuerKeysMissing", alertstate="firing"}
        eval_time: 30m
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaIssuerKeysMissing", alertstate="firing", severity="warning", job="fires", source="ci"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'flotilla_login_source_failing{job="fires", source="ldap"}', values: 1+0x15}
      - {series: 'flotilla_login_source_failing{job="nearly", source="ldap"}', values: 1+0x14 0}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaLoginSourceFailing", alertstate="firing"}
        eval_time: 15m
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaLoginSourceFailing", alertstate="firing", severity="warning", job="fires", source="ldap"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'flotilla_replication_oldest_seconds{job="fires", rule="west"}', values: 901+60x5}
      - {series: 'flotilla_replication_oldest_seconds{job="nearly", rule="west"}', values: 900+60x5}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaReplicationIsBehind", alertstate="firing"}
        eval_time: 5m
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaReplicationIsBehind", alertstate="firing", severity="warning", job="fires", rule="west"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'flotilla_trust_scanner_silence_seconds{job="fires"}', values: 901+60x5}
      - {series: 'flotilla_trust_scanner_silence_seconds{job="nearly"}', values: 900+60x5}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaScannerIsAbsent", alertstate="firing"}
        eval_time: 5m
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaScannerIsAbsent", alertstate="firing", severity="warning", job="fires"}', value: 1}]
  - interval: 4m
    input_series:
      - {series: 'flotilla_retention_waiting{job="fires"}', values: 1+0x360}
      - {series: 'flotilla_retention_waiting{job="nearly"}', values: 0 1+0x359}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaRetentionWaits", alertstate="firing"}
        eval_time: 1d
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaRetentionWaits", alertstate="firing", severity="warning", job="fires"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'flotilla_quota_bytes{job="fires", path="pay"}', values: 100+0x60}
      - {series: 'flotilla_quota_used_bytes{job="fires", path="pay"}', values: 91+0x60}
      - {series: 'flotilla_quota_bytes{job="nearly", path="pay"}', values: 100+0x60}
      - {series: 'flotilla_quota_used_bytes{job="nearly", path="pay"}', values: 90+0x60}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaQuotaNearlyFull", alertstate="firing"}
        eval_time: 1h
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaQuotaNearlyFull", alertstate="firing", severity="warning", job="fires", path="pay"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'flotilla_problems{job="fires", instance="a", source="store", severity="critical"}', values: 1+0x10}
      - {series: 'flotilla_problems{job="fires", instance="b", source="store", severity="critical"}', values: 1+0x10}
      - {series: 'flotilla_problems{job="nearly", source="workers", severity="warning"}', values: 0 1+0x9}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaProblem", alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaProblem", alertstate="firing", severity="critical", job="fires", source="store"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'flotilla_stateless_servers{job="fires"}', values: 1 1 stale}
      - {series: 'flotilla_readiness{job="fires", state="ready"}', values: 1 1 stale}
      - {series: 'flotilla_stateless_servers{job="one-left"}', values: 1+0x5}
      - {series: 'flotilla_readiness{job="one-left", instance="a", state="ready"}', values: 0+0x5}
      - {series: 'flotilla_readiness{job="one-left", instance="b", state="ready"}', values: 1+0x5}
      - {series: 'flotilla_readiness{job="members", state="ready"}', values: 0+0x5}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaStatelessPoolDown", alertstate="firing"}
        eval_time: 5m
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaStatelessPoolDown", alertstate="firing", severity="critical", job="fires"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'flotilla_stateless_fetched_bytes_total{job="fires", source="peer"}', values: 0+9e6x60}
      - {series: 'flotilla_stateless_fetched_bytes_total{job="fires", source="member"}', values: 0+91e6x60}
      - {series: 'flotilla_stateless_servers{job="fires", kind="peer", state="failed"}', values: 3+0x60}
      - {series: 'flotilla_stateless_fetched_bytes_total{job="nearly", source="peer"}', values: 0+11e6x60}
      - {series: 'flotilla_stateless_fetched_bytes_total{job="nearly", source="member"}', values: 0+89e6x60}
      - {series: 'flotilla_stateless_servers{job="nearly", kind="peer", state="ready"}', values: 3+0x60}
      - {series: 'flotilla_stateless_fetched_bytes_total{job="quiet", source="peer"}', values: 0+0x60}
      - {series: 'flotilla_stateless_fetched_bytes_total{job="quiet", source="member"}', values: 0+1e6x60}
      - {series: 'flotilla_stateless_servers{job="quiet", kind="peer", state="ready"}', values: 3+0x60}
      - {series: 'flotilla_stateless_fetched_bytes_total{job="no-peers", source="peer"}', values: 0+0x60}
      - {series: 'flotilla_stateless_fetched_bytes_total{job="no-peers", source="member"}', values: 0+1e8x60}
      - {series: 'flotilla_stateless_servers{job="no-peers", kind="peer", state="ready"}', values: 0+0x60}
    promql_expr_test:
      - expr: ALERTS{alertname="FlotillaPeersDoNotShare", alertstate="firing"}
        eval_time: 60m
        exp_samples: [{labels: 'ALERTS{alertname="FlotillaPeersDoNotShare", alertstate="firing", severity="warning", job="fires"}', value: 1}]
